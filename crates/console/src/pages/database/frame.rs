//! The heading, actions and tabs that all pages of a Database share.

use backlot_api::fleet::FleetDatabase;
use maud::{Markup, html};

use crate::caller::Caller;
use crate::changes;
use crate::html::layout::{Page, badge, live, path};
use crate::loaded_database::LoadedDatabase;

const TABS: [(&str, &str); 6] = [
    ("Overview", ""),
    ("Connect", "/connect"),
    ("Backups", "/backups"),
    ("Metrics", "/metrics"),
    ("Logs", "/logs"),
    ("Events", "/events"),
];
const REFRESH_SECONDS: u32 = 3;

/// Renders the tab `current`. `updated` is refreshed periodically, and `fixed` is not.
pub(super) async fn frame(
    caller: &Caller,
    loaded: &LoadedDatabase,
    current: &str,
    updated: &Markup,
    fixed: &Markup,
) -> Page {
    let base = path(&loaded.at);
    let updated = html! {
        .summary {
            (health(&loaded.summary))
            (changes::buttons(caller, loaded, changes::TOOLBAR).await)
        }
        nav.tabs aria-label="Database" {
            @for (name, suffix) in TABS {
                a href={ (base) (suffix) } aria-current=[(name == current).then_some("page")] { (name) }
            }
        }
        (updated)
    };
    let content = html! { (live(REFRESH_SECONDS, &updated)) (fixed) };
    caller.page(&caller.name_of(&loaded.at), &content)
}

pub(super) fn health(database: &FleetDatabase) -> Markup {
    let state = database.state();
    let health = state.health.to_string();
    let detail = state
        .summary
        .strip_prefix(&format!("{health}: "))
        .unwrap_or(&state.summary);
    html! { p role="status" { (badge(&health)) @if detail != health { " " (detail) } } }
}
