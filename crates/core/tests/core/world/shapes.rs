//! Test images that cover the election and membership models that the core supports.

use std::collections::BTreeSet;

use backlot_core::model::snapshot::UsableImage;
use backlot_standard::manifest::Manifest;
use backlot_standard::verb::Verb;

const COMMON: &str = r"
standard: '0.1'
version: '1.2.3'
ports:
  - {name: client, port: 4000, purpose: client}
  - {name: peer, port: 4001, purpose: peer}
secrets: [{name: app}]
binding: {type: acme, component: data, port: client, username: app, passwordSecret: app, uri: 'acme://{username}@{hosts}'}
config:
  live-limit: {type: integer, apply: live, minimum: 1, maximum: 100}
  max-connections: {type: integer, apply: restart, minimum: 10, maximum: 1000, default: 100}
  max-workers: {type: integer, apply: restart, minimum: 1, default: 8, raiseFirstOn: followers}
  page-size: {type: string, apply: immutable, enum: [small, large], default: small}
";

const QUORUM: &str = r"
engine: acme-quorum
elections: engine
components: [{name: data, leader: one, members: {min: 1, default: 3, max: 7, odd: true}}]
membership: {change: one, start: serial, quorum: true, ids: {min: 1, max: 40}}
durability: [{level: Quorum, confirms: flushed}]
volumes: [{name: data, path: /data}]
";

const AGENT: &str = r"
engine: acme-agent
elections: agent
components: [{name: data, leader: one, members: {min: 1, default: 3, max: 5}}]
membership: {change: one, start: parallel}
durability: [{level: Quorum, confirms: flushed}, {level: Async, confirms: flushed}]
volumes: [{name: data, path: /data}]
verbs:
  leave: {runsOn: leader}
  membership: {runsOn: leader}
  can-disrupt: {runsOn: leader}
";

const LEADERLESS: &str = r"
engine: acme-ring
elections: none
components: [{name: data, leader: none, members: {min: 1, default: 3, max: 5}}]
membership: {change: set, start: parallel}
volumes: [{name: data, path: /data}, {name: log, path: /log}]
";

const PARTS: &str = r"
engine: acme-parts
elections: none
components:
  - {name: keeper, members: {min: 0, default: 0, max: 5, odd: true}, ids: {min: 101, max: 110}}
  - {name: data, joins: keeper, members: {min: 1, default: 3, max: 5}, ids: {min: 1, max: 100}}
  - {name: front, joins: data, members: {min: 0, default: 0, max: 3}, ids: {min: 201, max: 210}}
membership: {change: one, quorum: true}
volumes: [{name: data, path: /data}]
";

const TOGETHER: &str = r"
engine: acme-together
elections: engine
components: [{name: data, leader: one, members: {min: 2, default: 3, max: 5}}]
membership: {change: one, quorum: true, founding: together}
volumes: [{name: data, path: /data}]
verbs: {found: {engine: running, long: true}}
";

/// The election and membership model of a test image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Shape {
    /// The engine elects its leader by quorum and needs an odd member count.
    Quorum,
    /// The operator assigns the leader.
    Agent,
    /// The agents elect the leader.
    Elected,
    /// The engine has no leader. Data is partitioned, and several members can join or leave at
    /// once.
    Leaderless,
    /// Components join the cluster of another, optional component.
    Parts,
    /// No member can create the engine's cluster alone.
    Together,
}

impl Shape {
    /// Returns the member counts that this test image allows.
    pub fn sizes(self) -> &'static [u32] {
        match self {
            Self::Quorum => &[1, 3, 5],
            Self::Together => &[2, 3, 4, 5],
            Self::Agent | Self::Elected | Self::Leaderless | Self::Parts => &[1, 2, 3, 4, 5],
        }
    }

    /// Returns a Database spec with `members` members in the `data` component, plus this test
    /// image's other components.
    pub fn spec(self, members: u32) -> serde_json::Value {
        let components = match self {
            Self::Parts => {
                serde_json::json!([{"name": "keeper", "members": 3}, {"name": "front", "members": 1}])
            }
            _ => serde_json::json!([]),
        };
        serde_json::json!({"members": members, "components": components})
    }

    /// Returns the name of member `number`. For `Parts`, 4 selects the `front` member, and higher
    /// numbers select `keeper` members.
    pub fn member(self, number: u8) -> String {
        match (self, number) {
            (Self::Parts, 4) => "orders-front-0".to_owned(),
            (Self::Parts, 5..) => format!("orders-keeper-{}", number - 5),
            _ => format!("orders-{number}"),
        }
    }

    /// Returns the test image with this election and membership model.
    pub fn image(self) -> UsableImage {
        use Verb::{
            CanDisrupt, Clone, Fence, Follow, Forget, Found, Health, Join, Leave, Membership,
            Promote, Rebalance, Render, Role,
        };
        let (text, more): (_, &[Verb]) = match self {
            Self::Quorum => (QUORUM, &[Membership, CanDisrupt, Forget]),
            Self::Agent => (AGENT, &[Membership, CanDisrupt, Clone, Promote, Follow]),
            Self::Elected => (
                AGENT,
                &[Membership, CanDisrupt, Clone, Promote, Follow, Fence],
            ),
            Self::Leaderless => (LEADERLESS, &[Rebalance]),
            Self::Parts => (PARTS, &[Membership, CanDisrupt, Forget, Rebalance]),
            Self::Together => (TOGETHER, &[Membership, Forget]),
        };
        let verbs: BTreeSet<_> = [Render, Health, Role, Found, Join, Leave]
            .into_iter()
            .chain(more.iter().copied())
            .collect();
        UsableImage {
            class_version: "1".into(),
            pinned: "registry.example/acme@sha256:00".into(),
            manifest: manifest(text).into(),
            verbs,
            pull_secrets: vec![],
            settings_policy: backlot_standard::pass_through::SettingsPolicy::default(),
        }
    }
}

/// Parses a manifest from the text `own`, combined with the fields that all test images share.
pub fn manifest(own: &str) -> Manifest {
    let manifest: Manifest = serde_norway::from_str(&format!("{COMMON}{own}")).unwrap();
    assert_eq!(manifest.check(), []);
    manifest
}
