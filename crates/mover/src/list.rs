//! Lists the backups in a store without any Kubernetes resources, for disaster recovery. Read-only.

use anyhow::{Result, ensure};
use backlot_api::backup_store::password_of;
use backlot_api::job::Listed;
use jiff::Timestamp;

use crate::continuity::{first_gap, list_after};
use crate::log::{Log, Mark};
use crate::repository::{Record, Repository};
use crate::store::Store;
use crate::{ClusterAccess, format_error};

/// Calls `visit` for each backup of one namespace, or of all namespaces.
///
/// # Errors
/// Fails if the store cannot be listed. Unreadable repositories are reported at the end, after all
/// other backups were visited.
pub fn each(
    root: &Store,
    namespace: Option<&str>,
    store_password: &str,
    mut visit: impl FnMut(Listed),
) -> Result<()> {
    let mut errors = vec![];
    let namespaces = namespace.map_or_else(|| root.namespaces(), |it| Ok(vec![it.to_owned()]))?;
    for namespace in &namespaces {
        for name in root.below(namespace).directories()? {
            let database = format!("{namespace}/{name}");
            let access = ClusterAccess {
                uid: String::new(),
                members: vec![],
                store: root.below(&database),
                password: password_of(&database, store_password.as_bytes()),
            };
            let opened = Repository::open(&access);
            let found = opened.and_then(|it| it.map_or(Ok(vec![]), |it| it.snapshots()));
            errors.extend(found.as_ref().err().map(format_error));
            for record in found.into_iter().flatten().map(|it| it.record) {
                let log_until = log_until(&access, &record);
                errors.extend(log_until.as_ref().err().map(format_error));
                visit(Listed {
                    log_until: log_until.unwrap_or_default(),
                    cluster_uid: record.cluster_uid,
                    database: database.clone(),
                    name: record.name,
                    engine: record.engine,
                    version: record.version,
                    taken: record.taken,
                });
            }
        }
    }
    ensure!(errors.is_empty(), errors.join("; "));
    Ok(())
}

fn log_until(access: &ClusterAccess, record: &Record) -> Result<Option<Timestamp>> {
    let (marks, segments) = list_after(&Log::after(access, record)?, record)?;
    let gap = first_gap(record, &marks, &segments);
    Ok(gap.map_or(marks.last().map(Mark::timestamp), |gap| gap.reachable))
}
