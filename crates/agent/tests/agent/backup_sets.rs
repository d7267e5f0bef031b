//! Backup sets, with the real mover as the agent's client.

use std::fs;
use std::time::Duration;

use anyhow::Result;
use backlot_api::job::{Cluster, Keys, Member, Outcome};
use backlot_mover::member::Agent;
use backlot_mover::store::Store;
use backlot_mover::{ClusterAccess, Surroundings};
use backlot_standard::layout::names;
use jiff::Timestamp;
use serde_json::{from_value, json};

use crate::mover::member_with_sets;
use crate::support::{HOST, MEMBER, TestMember, UID, view};

const BACKUP: &str = r#"
read -r input
case $DB_PARAM_PART in
begin) echo '"the plan"' ;;
list) echo '[{"name": "rows", "bytes": 3000000}]' ;;
file) cat $DB_ROOT/rows; sleep 0.3
  result '{"output": {"extents": ['$(seq -s , 50000)']}}'; exit 0 ;;
commit) printf tail ;;
esac"#;

struct Mover {
    runtime: tokio::runtime::Runtime,
    store: tempfile::TempDir,
    cluster: Cluster,
    keys: Keys,
}

impl Surroundings for Mover {
    fn connect(&self, cluster: &Cluster) -> Result<ClusterAccess> {
        Ok(ClusterAccess {
            uid: cluster.uid.clone(),
            members: Agent::all(self.runtime.handle(), cluster, &self.keys)?,
            store: Store::directory(self.runtime.handle(), self.store.path())?,
            password: self.keys.password.clone(),
        })
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }

    fn pause(&self, _: Duration) {}

    fn report_interval(&self) -> Duration {
        Duration::from_millis(100)
    }
}

impl Mover {
    fn restore(&self) -> Outcome {
        let choice = from_value(json!({"engine": "acme", "spreadOver": 1})).unwrap();
        backlot_mover::restore(&self.cluster, &choice, self)
    }
}

/// Starts a member, backs up its file `rows`, and makes the member accept a restore.
fn backed_up() -> (TestMember, Mover) {
    let member = member_with_sets("").0;
    let (certificate, key) = member.ca.issue(&names::mover(UID), false);
    let mover = Mover {
        runtime: tokio::runtime::Runtime::new().unwrap(),
        store: tempfile::tempdir().unwrap(),
        cluster: Cluster {
            namespace: member.namespace.into(),
            uid: UID.into(),
            name: "orders".into(),
            repository: String::new(),
            members: vec![Member {
                name: MEMBER.into(),
                address: format!("{HOST}:{}", member.port),
            }],
            is_stopping: false,
        },
        keys: Keys {
            password: "password".into(),
            authority: member.ca.pem(),
            certificate,
            key: key.serialize_pem(),
        },
    };
    fs::write(member.path("rows"), "0123456789".repeat(300_000)).unwrap();
    member.behave("backup", BACKUP);
    let request = json!({
        "id": "1", "name": "one", "isScheduled": false, "engine": "acme", "version": "1", "about": {},
        "method": {"name": "all", "consistency": "exact", "scope": "files"},
    });
    let outcome = backlot_mover::back_up(&mover.cluster, &from_value(request).unwrap(), &mover);
    assert!(matches!(outcome, Outcome::Taken { .. }), "{outcome:?}");
    let mut restoring = view(3, true);
    restoring.restoring = true;
    member.send_view(&restoring);
    (member, mover)
}

#[test]
fn a_verb_reads_ranges_of_a_set_and_the_status_shows_the_progress() {
    let (member, mover) = backed_up();
    let transfer = member.status().transfer.unwrap();
    assert_eq!(transfer.total_bytes, Some(3_000_000));
    assert!(transfer.done_bytes >= 3_000_000, "{transfer:?}");

    let restore = r#"
read -r input; echo "$input" >$DB_ROOT/input
if [ $DB_PARAM_PART = load ]; then
  echo; echo rows 5 2999995; echo commit.orders-0 0 4
  head -c 2999999 >$DB_ROOT/got
fi"#;
    member.behave("restore", restore);
    let outcome = mover.restore();
    assert!(matches!(outcome, Outcome::Restored(_)), "{outcome:?}");
    let read = |name| fs::read_to_string(member.path(name)).unwrap();
    assert!(read("got") == format!("{}tail", &read("rows")[5..]));
    assert!(read("input").contains(r#""plan":"the plan""#));
    assert!(read("input").contains(",49999,50000]"));
    assert!(member.status().restored);
}

#[test]
fn a_verb_that_exits_during_a_range_reports_its_own_error() {
    let (member, mover) = backed_up();
    let restore = r#"
echo rows 0 3000000; head -c 1000 >/dev/null
result '{"error": {"code": "NoRoom", "message": "the volume is full"}}'; exit 20"#;
    member.behave("restore", restore);
    let outcome = mover.restore();
    let is_reported = matches!(&outcome, Outcome::Refused(why) if why.contains("volume is full"));
    assert!(is_reported && !member.status().restored, "{outcome:?}");
}

#[test]
fn a_request_outside_a_file_kills_the_verb() {
    let (member, mover) = backed_up();
    member.behave(
        "restore",
        "head -n 1 >/dev/null; echo $$ >$DB_ROOT/pid; echo rows 1 3000000; sleep 300",
    );
    let outcome = mover.restore();
    let is_reported = matches!(&outcome, Outcome::Failed(why) if why.contains("3000001 were"));
    assert!(is_reported, "{outcome:?}");
    let pid = fs::read_to_string(member.path("pid")).unwrap();
    member.wait("the verb has exited", || {
        !fs::exists(format!("/proc/{}", pid.trim())).unwrap()
    });
}
