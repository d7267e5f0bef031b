//! Shared page elements: layout, tables and alerts.

use axum::response::Html;
use backlot_api::fleet::Address;
use maud::{DOCTYPE, Markup, Render, html};

use crate::failure::Failure;

pub(super) type Page = Html<String>;

const NAVIGATION: [(&str, &str); 4] = [
    ("Fleet", "/"),
    ("Rollouts", "/rollouts"),
    ("Usage", "/usage"),
    ("New database", "/new"),
];

pub(super) fn page(title: &str, account: &Markup, content: &Markup) -> Page {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Backlot" }
                link rel="stylesheet" href="/style.css";
            }
            body {
                header {
                    a.skip href="#main" { "Skip to content" }
                    strong { "Backlot" }
                    nav aria-label="Main" {
                        @for (name, path) in NAVIGATION {
                            a href=(path) aria-current=[(name == title).then_some("page")] { (name) }
                        }
                    }
                    (account)
                }
                main #main tabindex="-1" { h1 { (title) } (content) }
            }
        }
    };
    Html(page.into_string())
}

pub(super) fn failure(failure: &Failure) -> Page {
    page(
        failure.code.canonical_reason().unwrap_or("Failed"),
        &html! {},
        &alerts([&failure.message]),
    )
}

pub(super) fn alerts(all: impl IntoIterator<Item: Render>) -> Markup {
    html! { @for it in all { p.alert role="alert" { (it) } } }
}

/// A table of plain text.
pub(super) fn table<const N: usize>(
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
pub(super) fn named_table(
    caption: &str,
    first: &str,
    head: &[&str],
    rows: impl IntoIterator<Item = (impl Render, impl AsRef<[String]>)>,
) -> Markup {
    let mut rows = rows.into_iter().peekable();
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
                                td data-head=(head) { @if ["Health", "Phase", "State"].contains(head) { (badge(cell)) } @else { (cell) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders a status badge, which the style sheet colors.
pub(super) fn badge(word: &str) -> Markup {
    html! { b class=(word) { (word) } }
}

pub(super) fn path(address: &Address) -> String {
    format!("/databases/{address}")
}

pub(super) fn link(address: &Address) -> Markup {
    html! { a href=(path(address)) { (address.to_string()) } }
}
