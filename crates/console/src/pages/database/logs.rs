//! The log of one member.

use axum::extract::{Path, Query};
use backlot_api::fleet::Address;
use backlot_client::members::{self, CONTAINER};
use kube::ResourceExt as _;
use kube::api::LogParams;
use maud::html;
use serde_json::{Map, Value};

use super::frame::frame;
use crate::backend::Purpose;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::fields::{Field, FieldKind, FormValues, plain};
use crate::html::layout::{Page, unavailable};
use crate::loaded_database::LoadedDatabase;

/// Number of lines to read, without and with a filter.
const LINES: [i64; 2] = [200, 5000];
const MAX_BYTES: i64 = 4 << 20;

pub(crate) async fn show(
    caller: Caller,
    Path(at): Path<Address>,
    Query(values): Query<FormValues>,
) -> Result<Page, Failure> {
    let loaded = LoadedDatabase::load(&caller, Purpose::View, at).await?;
    let names = loaded.member_names();
    let default = loaded.status.leader.clone().or(names.first().cloned());
    let member = values.given("member").or(default);
    let values = values.with("member", member);
    let fields = [
        Field::new("member", "Member", FieldKind::Choice(names), ""),
        Field::new("filter", "Lines that contain", FieldKind::Text, ""),
        Field::new(
            "previous",
            "Before the last container restart",
            FieldKind::Flag,
            "",
        ),
    ];
    let content = html! {
        form.row role="search" { @for it in fields { (it.show(&values)) } button { "Show" } }
        @match read(&caller, &loaded, &values).await {
            Ok(text) if text.is_empty() => p { "There are no matching lines." },
            Ok(text) => .log tabindex="0" role="region" aria-label="Log" { pre { (text) } },
            Err(failure) => (unavailable("The log", &failure)),
        }
    };
    Ok(frame(&caller, &loaded, "Logs", &content, &html! {}).await)
}

async fn read(
    caller: &Caller,
    loaded: &LoadedDatabase,
    values: &FormValues,
) -> Result<String, Failure> {
    let client = caller.client(Purpose::Logs, &loaded.at).await?;
    let member = values.get("member");
    // A hub's client may be able to read the logs of other pods, which its user must not see.
    let pods = members::list_pods(&client, &loaded.database).await?;
    let pod = pods.iter().find(|it| it.name_any() == member);
    let pod = pod.ok_or_else(|| Failure::bad_request(format!("member {member} has no pod")))?;
    let filter = values.get("filter").to_lowercase();
    let options = LogParams {
        container: Some(CONTAINER.to_owned()),
        previous: values.given("previous").is_some(),
        tail_lines: Some(LINES[usize::from(!filter.is_empty())]),
        limit_bytes: Some(MAX_BYTES),
        ..LogParams::default()
    };
    let text = members::read_log(&client, pod, &options).await?;
    let lines = text.lines().map(readable);
    let mut matching: Vec<_> = lines
        .filter(|it| it.to_lowercase().contains(&filter))
        .collect();
    // The API server cuts off the end of a log that exceeds the limit.
    if i64::try_from(text.len()).is_ok_and(|it| it >= MAX_BYTES) {
        let notice = "[Newer lines are missing, because the log is too large. Use kubectl logs.]";
        matching.push(notice.to_owned());
    }
    Ok(matching.join("\n"))
}

/// Formats one of the agent's JSON lines as time, source, message and its other fields.
fn readable(line: &str) -> String {
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(line) else {
        return line.to_owned();
    };
    fields.retain(|key, _| key != "database" && key != "member");
    let leading = ["time", "source", "message"].map(|key| fields.remove(key));
    let others = fields
        .iter()
        .map(|(key, value)| format!("{key}={}", plain(value)));
    let parts: Vec<_> = leading.iter().flatten().map(plain).chain(others).collect();
    parts.join(" ")
}
