//! Tells the tunnel where connections may go, by view and election.

use std::rc::Rc;
use std::time::Duration;

use backlot_election::Order;
use backlot_standard::link::{DIRECTORY, KEY};
use backlot_standard::manifest::Elections;
use backlot_standard::request::MemberState;
use backlot_standard::verb::Verb;
use tokio::sync::watch;

use super::tunnel::{self, Routes};
use crate::pilot::Pilot;

/// Pause after ports that were not free.
const AGAIN: Duration = Duration::from_secs(5);

/// Runs the tunnel from the first view on that needs one.
pub async fn keep(pilot: Rc<Pilot>) {
    let Some((_, link)) = pilot.image.as_ref().ok().and_then(|it| it.manifest.link()) else {
        return;
    };
    pilot
        .until(|state| state.link_view().is_some_and(|it| !it.trusted.is_empty()))
        .await;
    let (routes, trouble) = (
        watch::Sender::new(Routes::default()),
        watch::Sender::new(None),
    );
    let (mut changed, mut troubled) = (pilot.changed.subscribe(), trouble.subscribe());
    while let Err(error) = tunnel::start(
        pilot.settings.listen,
        link.ports(),
        routes.subscribe(),
        trouble.clone(),
    ) {
        pilot.update(|state| {
            state.link.trouble = Some(format!("the tunnel cannot listen: {error}"));
        });
        tokio::time::sleep(AGAIN).await;
    }
    loop {
        let now = present(&pilot, &routes.borrow()).unwrap_or_default();
        routes.send_if_modified(|known| std::mem::replace(known, now) != *known);
        tokio::select! {
            _ = changed.changed() => {}
            _ = troubled.changed() => pilot.update(|state| state.link.trouble.clone_from(&troubled.borrow())),
        }
    }
}

fn present(pilot: &Pilot, before: &Routes) -> Option<Routes> {
    let (state, manifest) = (pilot.state.borrow(), &pilot.image.as_ref().ok()?.manifest);
    let (view, link) = (&state.view.as_ref()?.view, state.link_view()?);
    let key = if link.trusted == before.view.trusted {
        before.key.clone()
    } else {
        pilot.refresh_secrets(Verb::LinkApply).ok()?;
        std::fs::read_to_string(pilot.settings.paths.secrets().join(DIRECTORY).join(KEY)).ok()?
    };
    let own = view.member(&pilot.member.id)?;
    let bound = || {
        view.members
            .iter()
            .filter(|it| it.component == manifest.bound_component())
    };
    let leader = match &state.election {
        Some(Order::Follow { leader, .. }) => {
            bound().find(|it| it.ordinal == u32::from(leader.ordinal))
        }
        // One that was started anew gives no data before its next order: it may have less than it had.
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
