//! Configures the replication tunnel to a linked database from the operator's configuration and the
//! current leader.

use std::rc::Rc;
use std::time::Duration;

use backlot_election::Order;
use backlot_standard::link::{DIRECTORY, KEY};
use backlot_standard::manifest::Elections;
use backlot_standard::request::MemberState;
use backlot_standard::verb::Verb;
use tokio::sync::watch;

use super::tunnel::{self, Routes};
use crate::runtime::Runtime;

/// Delay before retrying a failed bind.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Starts the replication tunnel to a linked database once a link is configured, and keeps its
/// routes up to date.
pub async fn run(runtime: Rc<Runtime>) {
    let Some((_, link)) = runtime
        .image
        .as_ref()
        .ok()
        .and_then(|it| it.manifest.link())
    else {
        return;
    };
    runtime
        .until(|state| state.link_view().is_some_and(|it| !it.trusted.is_empty()))
        .await;
    let (routes, tunnel_error) = (
        watch::Sender::new(Routes::default()),
        watch::Sender::new(None),
    );
    let (mut changed, mut errors) = (runtime.changed.subscribe(), tunnel_error.subscribe());
    while let Err(error) = tunnel::start(
        runtime.settings.listen,
        link.ports(),
        routes.subscribe(),
        tunnel_error.clone(),
    ) {
        runtime.update(|state| {
            state.link.tunnel_error = Some(format!(
                "the replication tunnel cannot listen for connections: {error}"
            ));
        });
        tokio::time::sleep(RETRY_DELAY).await;
    }
    loop {
        let now = current_routes(&runtime, &routes.borrow()).unwrap_or_default();
        routes.send_if_modified(|known| std::mem::replace(known, now) != *known);
        tokio::select! {
            _ = changed.changed() => {}
            _ = errors.changed() => runtime.update(|state| state.link.tunnel_error.clone_from(&errors.borrow())),
        }
    }
}

fn current_routes(runtime: &Runtime, before: &Routes) -> Option<Routes> {
    let (state, manifest) = (
        runtime.state.borrow(),
        &runtime.image.as_ref().ok()?.manifest,
    );
    let (view, link) = (&state.view.as_ref()?.view, state.link_view()?);
    let key = if link.trusted == before.view.trusted {
        before.key.clone()
    } else {
        runtime.refresh_secrets(Verb::LinkApply).ok()?;
        std::fs::read_to_string(runtime.settings.paths.secrets().join(DIRECTORY).join(KEY)).ok()?
    };
    let own = view.member(&runtime.member.id)?;
    let bound = || {
        view.members
            .iter()
            .filter(|it| it.component == manifest.bound_component())
    };
    let leader = match &state.election {
        Some(Order::Follow { leader, .. }) => {
            bound().find(|it| it.ordinal == u32::from(leader.ordinal))
        }
        // A restarted leader may have lost data, so it serves none until its next order.
        _ if manifest.elections == Elections::Agent => state.has_taken_lead().then_some(own),
        _ => bound()
            .filter(|it| it.state == MemberState::Joined)
            .min_by_key(|it| (it.id == own.id) != state.is_running()),
    };
    Some(Routes {
        view: link.clone(),
        key,
        cluster_uid: view.cluster_uid.clone(),
        own: own.numeric_id,
        leader: leader.map(|it| it.numeric_id),
        members: bound().map(|it| (it.numeric_id, it.name.clone())).collect(),
    })
}
