//! The state of the pair for operators, from what this node already knows.

use crate::context::Context;
use crate::progress::Progress;
use weir_admin::{StandbyRole, StandbyStatus};
use weir_cluster::map::pairing::Role;

/// A greater difference between the clusters' clocks is reported.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 5000;

/// `None` if the cluster is in no pair.
pub(crate) fn status(context: &Context) -> Option<StandbyStatus> {
    let pairing = Some(context.pairing()).filter(|pairing| pairing.position.role != Role::Detached)?;
    let (at, now_ms, progress) = (&pairing.position, context.now_ms(), Progress::known(context));
    let heard = context.heard().filter(|heard| heard.summary.position.pair == at.pair);
    let error = context.link_error.lock().clone();
    let recent = heard.as_ref().filter(|heard| heard.is_recent() && error.is_none());
    let mut status = StandbyStatus {
        role: role(at.role),
        settled: progress.unsettled.is_none() && context.pairing().version == pairing.version,
        peer_cluster_id: pairing.remote.cluster_id.clone(),
        peer_role: recent.map(|heard| role(heard.summary.position.role)),
        peer_settled: recent.is_some_and(|heard| heard.summary.settled),
        lag_ms: None,
        arrived_ms: None,
        slots_copied: 0,
        received_bytes: 0,
        lost_after_ms: at
            .takeover
            .as_ref()
            .filter(|takeover| takeover.forced)
            .map(|takeover| takeover.moment_ms),
        error,
        mismatches: Vec::new(),
    };
    let standby = heard.as_ref().map(|heard| &heard.summary).filter(|theirs| {
        theirs.position.term == at.term && matches!(theirs.position.role, Role::Standby | Role::Promoting)
    });
    match (at.role, standby) {
        (Role::Standby | Role::Promoting, _) => {
            status.lag_ms = progress.as_of_ms().map(|as_of_ms| now_ms.saturating_sub(as_of_ms));
            (status.arrived_ms, status.slots_copied) = (progress.moment_ms(), progress.copied.len() as u32);
            (status.received_bytes, status.error) =
                (progress.received_bytes, status.error.or(progress.error));
        }
        (Role::Primary | Role::Yielding, Some(theirs)) => {
            status.lag_ms = theirs.arrived_ms.map(|arrived_ms| now_ms.saturating_sub(arrived_ms));
            (status.arrived_ms, status.slots_copied) = (theirs.arrived_ms, theirs.slots_copied);
            (status.received_bytes, status.lost_after_ms) = (theirs.received_bytes, None);
            status.error = status.error.or_else(|| theirs.error.clone());
        }
        _ => {}
    }
    if let Some(heard) = recent {
        let difference_ms = now_ms.abs_diff(heard.summary.now_ms + heard.at.elapsed().as_millis() as u64);
        if difference_ms > CLOCK_DIFFERENCE_MS_MAX {
            status.mismatches.push(format!(
                "the clocks of the two clusters differ by {} s, which shifts timers and expiry after a promotion: \
                 synchronize them",
                difference_ms / 1000
            ));
        }
        if heard.summary.plain_database != context.node.settings.database_zero().number() {
            status.mismatches.push(
                "plain-database differs between the two clusters, so their plain ports show different data: set it on both"
                    .to_owned(),
            );
        }
    }
    Some(status)
}

fn role(role: Role) -> StandbyRole {
    match role {
        Role::Detached => StandbyRole::Detached,
        Role::Joining => StandbyRole::Joining,
        Role::Standby => StandbyRole::Standby,
        Role::Promoting => StandbyRole::Promoting,
        Role::Primary => StandbyRole::Primary,
        Role::Yielding => StandbyRole::Yielding,
        Role::Replaced => StandbyRole::Replaced,
    }
}
