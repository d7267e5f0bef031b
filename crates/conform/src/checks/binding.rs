//! Checks that the binding's URI points to the members, and that its client example works.

use anyhow::{Context as _, Result, ensure};

use crate::claims::Claims;
use crate::kit::Kit;

/// Checks that every `host:port` in the binding's URI is a client address of the Database.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn names_the_members(kit: &mut Kit) -> Result<()> {
    let binding = kit.binding()?;
    let entry = |key: &str| binding.get(key).map(String::as_str).unwrap_or_default();
    let hosts = entry("hosts").split(',');
    let service = format!("{}:{}", entry("host"), entry("port"));
    let known: Vec<&str> = hosts.chain([service.as_str()]).collect();
    let uri = entry("uri");
    let addresses = addresses(uri);
    ensure!(
        !addresses.is_empty(),
        "the connection URI (`binding.uri` in the image's manifest) contains no host"
    );
    for address in addresses {
        let is_known = known.iter().any(|known| {
            // The port may be omitted if the scheme has a default.
            *known == address || known.split(':').next() == Some(address)
        });
        ensure!(
            is_known,
            "the connection URI (`binding.uri` in the image's manifest) points to {address}, but the Database is at {}",
            known.join(", ")
        );
    }
    Ok(())
}

/// Returns the reason to skip [`example_works`].
pub fn no_example(claims: &Claims) -> Option<&'static str> {
    let example = &claims.manifest.binding.example;
    (example.is_none()).then_some("the manifest's `binding` has no `example`")
}

/// Runs the example that the console shows to application developers (SPEC.md §3).
///
/// # Errors
///
/// Fails if the example fails or times out.
pub fn example_works(kit: &mut Kit) -> Result<()> {
    let example = kit.claims.manifest.binding.example.as_deref();
    kit.run_with_binding(example.unwrap_or_default())
        .context("the client example (`binding.example` in the image's manifest) failed")
}

/// Extracts the addresses, without credentials, from a URI with one or more comma-separated hosts,
/// or from a comma-separated list of URIs.
fn addresses(uri: &str) -> Vec<&str> {
    let mut addresses = vec![];
    let mut is_authority = true;
    for part in uri.split(',') {
        let after_scheme = part.split_once("://").map(|(_, rest)| rest);
        // After a path or query, only a new URI can contain more hosts.
        is_authority |= after_scheme.is_some();
        if is_authority {
            let rest = after_scheme.unwrap_or(part);
            let authority = rest.split(['/', '?']).next().unwrap_or_default();
            addresses.extend(authority.rsplit('@').next());
            is_authority = authority.len() == rest.len();
        }
    }
    addresses.retain(|address| !address.is_empty());
    addresses
}

#[cfg(test)]
mod tests {
    use super::addresses;

    #[test]
    fn the_addresses_of_a_uri_are_found_in_every_form() {
        assert_eq!(addresses("acme://app:pw@a.b:1/0"), ["a.b:1"]);
        assert_eq!(addresses("pg://app:pw@a:1,b:2/x?y=z"), ["a:1", "b:2"]);
        assert_eq!(addresses("http://u:p@a:1,http://u:p@b:1"), ["a:1", "b:1"]);
        assert_eq!(addresses("acme://a,b"), ["a", "b"]);
        assert_eq!(
            addresses("x://a:1,b:1/?compressors=snappy,zlib"),
            ["a:1", "b:1"]
        );
        assert_eq!(addresses("a:1"), ["a:1"]);
    }
}
