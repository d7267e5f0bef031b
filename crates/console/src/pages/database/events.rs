//! The Kubernetes events of a Database and its members.

use axum::extract::Path;
use backlot_api::fleet::Address;
use backlot_client::events;
use maud::html;

use super::frame::frame;
use crate::backend::Purpose;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::layout::{Page, table, unavailable};
use crate::loaded_database::LoadedDatabase;

const MAX_ROWS: usize = 200;

pub(crate) async fn show(caller: Caller, Path(at): Path<Address>) -> Result<Page, Failure> {
    let loaded = LoadedDatabase::load(&caller, Purpose::View, at).await?;
    let content = match events::list(&loaded.client, &loaded.database).await {
        Ok(all) => html! {
            (table("Events", events::COLUMNS, all.iter().rev().take(MAX_ROWS).map(events::row)))
            p.note { "Kubernetes deletes events after one hour by default." }
        },
        Err(error) => unavailable("Events", &error.into()),
    };
    Ok(frame(&caller, &loaded, "Events", &content, &html! {}).await)
}
