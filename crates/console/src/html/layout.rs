//! Shared page elements: layout, tables and alerts.

use axum::response::Html;
use backlot_api::fleet::Address;
use backlot_core::fleet::columns::age;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use maud::{DOCTYPE, Markup, Render, html};

use crate::failure::Failure;

pub type Page = Html<String>;

const MAX_FAILURE_CHARS: usize = 2000;
/// Longer texts are not states that the style sheet knows.
const MAX_STATE_BYTES: usize = 32;

/// Title and path of each main page, and whether only a hub has it.
const NAVIGATION: [(&str, &str, bool); 6] = [
    ("Attention", "/", false),
    ("Databases", "/databases", false),
    ("Links", "/links", true),
    ("Rollouts", "/rollouts", true),
    ("Usage", "/usage", true),
    ("New database", "/new", false),
];

pub fn page(title: &str, header: &Markup, content: &Markup) -> Page {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Backlot" }
                link rel="stylesheet" href="/assets/style.css";
                script defer src="/assets/idiomorph.js" {}
                script defer src="/assets/live.js" {}
            }
            body {
                header {
                    a.skip href="#main" { "Skip to content" }
                    a.brand href="/" { "Backlot" }
                    (header)
                }
                main #main tabindex="-1" {
                    h1 { (title) }
                    p #outdated .alert role="status" hidden {}
                    (content)
                }
            }
        }
    };
    Html(page.into_string())
}

pub fn navigation(title: &str, is_hub: bool) -> Markup {
    html! {
        nav aria-label="Main" {
            @for (name, path, needs_hub) in NAVIGATION {
                @if is_hub || !needs_hub {
                    a href=(path) aria-current=[(name == title).then_some("page")] { (name) }
                }
            }
        }
    }
}

pub fn failure(failure: &Failure) -> Page {
    // The message can quote the request, and this page is not part of the memory budget.
    let message = format!("{:.MAX_FAILURE_CHARS$}", failure.message);
    let content = html! { (alerts([message])) p { a href="/" { "Go to the start page" } } };
    let title = failure.code.canonical_reason().unwrap_or("Failed");
    page(title, &html! {}, &content)
}

/// Marks the part of a page that `live.js` requests again every `seconds`. A page has at most one.
pub fn live(seconds: u32, content: &Markup) -> Markup {
    html! { #live data-seconds=(seconds) { (content) } }
}

pub fn alerts(all: impl IntoIterator<Item: Render>) -> Markup {
    html! { @for it in all { p.alert role="alert" { (it) } } }
}

/// Renders a section that could not be loaded, without failing the whole page.
pub fn unavailable(section: &str, failure: &Failure) -> Markup {
    html! { p.note { (section) " cannot be shown: " (failure.message) } }
}

/// Renders text for a terminal or a file, with a button that copies it.
pub fn code(label: &str, text: &str) -> Markup {
    html! { .code { pre tabindex="0" role="region" aria-label=(label) { (text) } (copy_button(label)) } }
}

/// Renders a button that copies the text of the element before it.
pub fn copy_button(label: &str) -> Markup {
    html! { button.copy type="button" { "Copy" span.unseen { " " (label) } } }
}

/// Renders names and values side by side.
pub fn facts<'a>(all: impl IntoIterator<Item = (&'a str, String)>) -> Markup {
    html! { dl.facts { @for (name, value) in all { div { dt { (name) } dd { (value) } } } } }
}

/// A table of plain text.
pub fn table<const N: usize>(
    caption: &str,
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Markup {
    let rows = rows
        .into_iter()
        .map(|row| (row[0].clone(), row[1..].to_vec()));
    named_table(caption, head[0], &head[1..], rows)
}

/// Renders a table whose rows start with a name, which may be a link. On narrow screens each row
/// becomes a card, with the column headers as labels.
pub fn named_table<Cell: Render>(
    caption: &str,
    first: &str,
    head: &[&str],
    rows: impl IntoIterator<Item = (impl Render, impl AsRef<[Cell]>)>,
) -> Markup {
    let mut rows = rows.into_iter().peekable();
    let is_status = |head: &str| ["Health", "Operator", "Phase", "State", "Type"].contains(&head);
    html! {
        h2 { (caption) }
        @if rows.peek().is_none() { p { "None." } } @else {
            table aria-label=(caption) {
                thead { tr { th scope="col" { (first) } @for it in head { th scope="col" { (it) } } } }
                tbody {
                    @for (name, cells) in rows {
                        tr {
                            th scope="row" { (name) }
                            @for (head, cell) in head.iter().zip(cells.as_ref()) {
                                td data-head=(head) { @if is_status(head) { (badge(cell)) } @else { (cell) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders a status badge, which the style sheet colors by its text.
pub fn badge(word: impl Render) -> Markup {
    let word = word.render();
    let state = (word.0.len() <= MAX_STATE_BYTES).then_some(&word.0);
    html! { b.badge data-state=[state] { (word) } }
}

/// Formats a past time as "5m ago", or as "never".
pub fn ago(time: Option<&Time>) -> String {
    time.map_or("never".to_owned(), |_| {
        format!("{} ago", age(time, Timestamp::now()))
    })
}

pub fn path(address: &Address) -> String {
    format!("/databases/{address}")
}
