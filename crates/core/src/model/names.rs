//! Names of everything that is made for a Database. They carry identity, so they never change.

use std::collections::BTreeMap;

use backlot_standard::manifest::{Component, Leadership, Manifest, Volume};

/// Longest name of a Database; members' names and the host names made from it must fit 63
/// characters.
pub const LONGEST_DATABASE_NAME: usize = 32;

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
    // The part that nearly every type has is not named, so that members keep their names when a
    // type gets more parts.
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

/// Name of the claim for a member's volume: the member's name for the first volume, with the
/// volume's name for others.
pub fn claim(member: &str, volume: &str, is_first: bool) -> String {
    if is_first {
        member.to_owned()
    } else {
        format!("{member}-{volume}")
    }
}

/// Claims of a member by volume name.
pub fn claims(manifest: &Manifest, member: &str) -> BTreeMap<String, String> {
    let volumes = manifest.volumes.iter().enumerate();
    let named = |(index, volume): (usize, &Volume)| {
        (volume.name.clone(), claim(member, &volume.name, index == 0))
    };
    volumes.map(named).collect()
}

/// Whether a claim's name can be that of a member's volume, whatever the type of the Database.
pub fn is_claim(claim: &str, database: &str, component: &str, volume: &str) -> bool {
    let rest = claim.strip_prefix(database);
    let rest = rest.and_then(|rest| rest.strip_prefix('-')).unwrap_or("");
    let rest = rest.strip_prefix(&format!("{component}-")).unwrap_or(rest);
    let numbers = rest.strip_suffix(&format!("-{volume}")).unwrap_or(rest);
    let mut numbers = numbers.split('-');
    numbers.all(|number| number.parse::<u32>().is_ok())
}

/// Headless Service that gives members their DNS names.
pub fn members_service(database: &str) -> String {
    format!("{database}-members")
}

/// Service that takes writes (types with a leader) or any request.
pub fn service(database: &str) -> String {
    database.to_owned()
}

/// Service of the members that serve reads only.
pub fn read_only_service(database: &str) -> String {
    format!("{database}-ro")
}

/// Service that leads clients outside to one member. No Database has such a name.
pub fn member_service(member: &str) -> String {
    format!("{member}-external")
}

/// Service through which the peer of a link comes. No Database or member has such a name.
pub fn door(database: &str) -> String {
    format!("{database}-link-cluster")
}

/// Secret with the cluster's keys, certificates and generated credentials.
pub fn cluster_secret(database: &str) -> String {
    format!("{database}-cluster")
}

/// The cluster's Secret as it was before the restore in place that made the cluster `successor`.
pub fn secret_aside(database: &str, successor: &str) -> String {
    format!("{database}-before-{successor}")
}

/// Secret for applications (Service Binding).
pub fn binding_secret(database: &str) -> String {
    format!("{database}-binding")
}

/// Disruption budget of a component.
pub fn budget(database: &str, component: &str) -> String {
    if component == Component::default().name {
        database.to_owned()
    } else {
        format!("{database}-{component}")
    }
}

/// Pod of a Database's mover, in the operator's namespace. Neither of its parts has a dot.
pub fn mover(namespace: &str, database: &str) -> String {
    format!("mover.{namespace}.{database}")
}

/// Namespace and name of the Database whose mover a pod is.
pub fn moved(pod: &str) -> Option<(&str, &str)> {
    pod.strip_prefix("mover.")?.split_once('.')
}

/// Pod that brings the logs of a namespace's Databases into a store, in the operator's namespace.
pub fn archiver(namespace: &str, store: &str) -> String {
    format!("archiver.{namespace}.{store}")
}

/// Pod that tries a store, in the operator's namespace.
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

/// DNS name of a Database outside Kubernetes. Nobody chooses it, so nobody can take that of another.
pub fn external(database: &str, namespace: &str, domain: &str) -> String {
    format!("{database}.{namespace}.{domain}")
}

/// DNS names in the certificate of a Database's engines. The first stands for every member.
pub fn certified(database: &str, namespace: &str, cluster_domain: &str) -> Vec<String> {
    let mut names = vec![dns("*", database, namespace, cluster_domain)];
    names.push(format!("*.{}.{namespace}.svc", members_service(database)));
    for name in [service(database), read_only_service(database)] {
        let whole = service_dns(&name, namespace, cluster_domain);
        names.extend([
            whole,
            format!("{name}.{namespace}.svc"),
            format!("{name}.{namespace}"),
            name,
        ]);
    }
    names
}

/// Ending of the name of an Account's binding Secret.
pub const ACCOUNT_ENDING: &str = "-account";

/// Name of the cluster for its engine: the Database's name and the first eight characters of the
/// UID.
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

/// Whether a text can be the name of a namespace, a Database or a site: a label of RFC 1123.
pub fn is_dns_label(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=63).contains(&text.len()) && text.chars().all(is_plain) && text.trim_matches('-') == text
}

#[cfg(test)]
mod tests {
    use super::is_claim;

    #[test]
    fn a_claim_is_known_by_its_name() {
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
