//! Names of the objects that are created for a Database. Names are part of the identity of a
//! cluster and must never change.

use std::collections::BTreeMap;

use backlot_standard::manifest::{Component, Leadership, Manifest, Volume};

/// Maximum length of a Database name. Derived member and host names must fit in 63 characters.
pub const MAX_DATABASE_NAME_LENGTH: usize = 32;

/// Name of a member: `<db>[-<component>][-<shard>]-<ordinal>`. The component appears unless it is
/// `data`, the shard when the component has a leader per shard.
pub fn member(
    database: &str,
    manifest: &Manifest,
    component: &str,
    shard: u32,
    ordinal: u32,
) -> String {
    let mut name = database.to_owned();
    // Omit the default component, so that members keep their names when a database type gains
    // components.
    if component != Component::default().name {
        name = format!("{name}-{component}");
    }
    if manifest
        .component(component)
        .is_some_and(|known| known.leader == Leadership::PerShard)
    {
        name = format!("{name}-{shard}");
    }
    format!("{name}-{ordinal}")
}

/// Name of the claim for a member's volume: `<member>` for the first volume, otherwise
/// `<member>-<volume>`.
pub fn claim(member: &str, volume: &str, is_first: bool) -> String {
    if is_first {
        member.to_owned()
    } else {
        format!("{member}-{volume}")
    }
}

/// Returns the names of a member's volume claims, keyed by volume name.
pub fn claims(manifest: &Manifest, member: &str) -> BTreeMap<String, String> {
    let volumes = manifest.volumes.iter().enumerate();
    let named = |(index, volume): (usize, &Volume)| {
        (volume.name.clone(), claim(member, &volume.name, index == 0))
    };
    volumes.map(named).collect()
}

/// Whether `claim` is a possible name for a member's volume claim, for any database type.
pub fn is_claim(claim: &str, database: &str, component: &str, volume: &str) -> bool {
    let rest = claim.strip_prefix(database);
    let rest = rest.and_then(|rest| rest.strip_prefix('-')).unwrap_or("");
    let rest = rest.strip_prefix(&format!("{component}-")).unwrap_or(rest);
    let numbers = rest.strip_suffix(&format!("-{volume}")).unwrap_or(rest);
    let mut numbers = numbers.split('-');
    numbers.all(|number| number.parse::<u32>().is_ok())
}

/// Returns the name of the headless Service that gives members their DNS names.
pub fn members_service(database: &str) -> String {
    format!("{database}-members")
}

/// Returns the name of the main client Service. It routes to the leader if the database type has
/// one.
pub fn service(database: &str) -> String {
    database.to_owned()
}

/// Returns the name of the Service of the members that serve reads only.
pub fn read_only_service(database: &str) -> String {
    format!("{database}-ro")
}

/// Returns the name of the Service of a proxy component.
pub fn proxy_service(database: &str, component: &str) -> String {
    format!("{database}-{component}")
}

/// Returns the name of the Service that exposes one member to external clients. No Database can
/// have this name.
pub fn member_service(member: &str) -> String {
    format!("{member}-external")
}

/// Name of the Service that a linked Database connects to for replication. No Database or member
/// can have this name.
pub fn link_service(database: &str) -> String {
    format!("{database}-link-cluster")
}

/// Returns the name of the Secret with the cluster's keys, certificates and generated credentials.
pub fn cluster_secret(database: &str) -> String {
    format!("{database}-cluster")
}

/// Name of the Secret with the copies of `spec.files` that have this digest.
pub fn files_secret(database: &str, digest: &str) -> String {
    format!("{database}-files-{digest}")
}

/// Returns the name of the Secret that preserves the old cluster Secret after an in-place restore.
/// `successor` is the UID of the restored cluster.
pub fn superseded_secret(database: &str, successor: &str) -> String {
    format!("{database}-before-{successor}")
}

/// Returns the name of the Secret with the connection details for applications (Service Binding
/// format).
pub fn binding_secret(database: &str) -> String {
    format!("{database}-binding")
}

/// Returns the name of the disruption budget of a component.
pub fn budget(database: &str, component: &str) -> String {
    if component == Component::default().name {
        database.to_owned()
    } else {
        format!("{database}-{component}")
    }
}

/// Returns the name of a Database's backup or restore pod, in the operator's namespace. The name is
/// unambiguous because `namespace` and `database` contain no dots.
pub fn mover(namespace: &str, database: &str) -> String {
    format!("mover.{namespace}.{database}")
}

/// Parses the name of a backup or restore pod (a mover) into the namespace and name of its
/// Database.
pub fn parse_mover(pod: &str) -> Option<(&str, &str)> {
    pod.strip_prefix("mover.")?.split_once('.')
}

/// Returns the name of a pod that archives the logs of a namespace's Databases to a store, in the
/// operator's namespace. `shard` counts from 0 to `shards - 1`.
pub fn archiver(namespace: &str, store: &str, shard: u32, shards: u32) -> String {
    if shards == 1 {
        format!("archiver.{namespace}.{store}")
    } else {
        format!("archiver-{shard}-of-{shards}.{namespace}.{store}")
    }
}

/// Parses the name of an archiver into its namespace and store, and their number of archivers.
pub fn parse_archiver(pod: &str) -> Option<((&str, &str), u32)> {
    let (shard, owner) = pod.strip_prefix("archiver")?.split_once('.')?;
    let shards = shard.split_once("-of-").map_or(Ok(1), |it| it.1.parse());
    Some((owner.split_once('.')?, shards.ok().filter(|it| *it > 0)?))
}

/// Returns the name of the pod that checks access to a store, in the operator's namespace.
pub fn probe(store: &str) -> String {
    format!("probe.{store}")
}

/// DNS name of a member, resolvable before it is ready.
pub fn dns(member: &str, database: &str, namespace: &str, cluster_domain: &str) -> String {
    format!(
        "{member}.{}.{namespace}.svc.{cluster_domain}",
        members_service(database)
    )
}

/// DNS name of a Service.
pub fn service_dns(service: &str, namespace: &str, cluster_domain: &str) -> String {
    format!("{service}.{namespace}.svc.{cluster_domain}")
}

/// External DNS name of a Database. The name is derived, so that a tenant cannot claim another
/// tenant's name (ADR 22).
pub fn external(database: &str, namespace: &str, domain: &str) -> String {
    format!("{database}.{namespace}.{domain}")
}

/// DNS names in the server certificate of a Database. The first is a wildcard for all members.
pub fn certificate_names(database: &str, namespace: &str, cluster_domain: &str) -> Vec<String> {
    let mut names = vec![dns("*", database, namespace, cluster_domain)];
    names.push(format!("*.{}.{namespace}.svc", members_service(database)));
    for name in [service(database), read_only_service(database)] {
        names.extend(service_aliases(name, namespace, cluster_domain));
    }
    names
}

/// The DNS names under which pods can reach a Service.
pub fn service_aliases(service: String, namespace: &str, cluster_domain: &str) -> [String; 4] {
    [
        service_dns(&service, namespace, cluster_domain),
        format!("{service}.{namespace}.svc"),
        format!("{service}.{namespace}"),
        service,
    ]
}

/// Name suffix of a DatabaseAccount's binding Secret.
pub const ACCOUNT_SUFFIX: &str = "-account";

/// Returns the cluster name that is passed to the database engine: the Database's name and the
/// first eight characters of the UID.
pub fn engine_name(database: &str, cluster_uid: &str) -> String {
    format!(
        "{database}-{}",
        cluster_uid
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(8)
            .collect::<String>()
    )
}

/// Whether `text` is an RFC 1123 label, as required for namespace, Database and site names.
pub fn is_dns_label(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=63).contains(&text.len()) && text.chars().all(is_plain) && text.trim_matches('-') == text
}

#[cfg(test)]
mod tests {
    use super::is_claim;

    #[test]
    fn member_claims_are_recognized_by_name() {
        for (claim, component, volume, expected) in [
            ("orders-0", "data", "data", true),
            ("orders-12-wal", "data", "wal", true),
            ("orders-voters-0", "voters", "data", true),
            ("orders-shards-3-0-wal", "shards", "wal", true),
            ("orders-0-copy", "data", "data", false),
            ("orders-backup", "data", "data", false),
            ("orders", "data", "data", false),
            ("shop-0", "data", "data", false),
            ("orders2-0", "data", "data", false),
        ] {
            assert_eq!(
                is_claim(claim, "orders", component, volume),
                expected,
                "{claim}"
            );
        }
    }
}
