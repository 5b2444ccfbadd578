//! The state of the pair for operators, from what this node already knows.

use crate::context::Context;
use crate::progress::Progress;
use weir_admin::{StandbyRole, StandbyStatus};
use weir_cluster::map::pairing::Role;
use weir_stream::SlotRange;
use weir_stream::transfer::SlotSet;

/// A greater difference between the clusters' clocks is reported.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 5000;

/// The state of a standby's link, in the terms of a Redis replica.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// The primary does not reply, or its changes are not applied.
    Down,
    /// The first copy is in progress.
    Syncing,
    /// The standby has a copy, and follows.
    Up,
}

pub(crate) fn link_state(context: &Context) -> LinkState {
    let (progress, at) = (Progress::known(context), context.pairing().position.clone());
    let has_primary = context.heard().is_some_and(|heard| {
        let theirs = &heard.summary.position;
        heard.is_recent() && theirs.pair == at.pair && matches!(theirs.role, Role::Primary | Role::Yielding)
    });
    let follows = has_primary && at.role != Role::Replaced && context.link_error.lock().is_none();
    match progress.as_of_ms() {
        _ if !follows || progress.error.is_some() => LinkState::Down,
        Some(_) => LinkState::Up,
        None => LinkState::Syncing,
    }
}

/// `None` if the cluster is in no pair.
pub(crate) fn status(context: &Context) -> Option<StandbyStatus> {
    let pairing = Some(context.pairing()).filter(|pairing| pairing.position.role != Role::Detached)?;
    let (at, now_ms, progress) = (&pairing.position, context.now_ms(), Progress::known(context));
    let heard = context.heard().filter(|heard| heard.summary.position.pair == at.pair);
    let error = context.link_error.lock().as_ref().map(ToString::to_string);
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
        primary_rolled_back: false,
        differences: 0,
        verified_ms: None,
        split_shards: 0,
    };
    let standby = heard.as_ref().map(|heard| &heard.summary).filter(|theirs| {
        theirs.position.term == at.term && matches!(theirs.position.role, Role::Standby | Role::Promoting)
    });
    let clock_ms = context.node.clock.now_ms();
    let time_ms = progress.primary_ms(clock_ms).unwrap_or(clock_ms);
    if time_ms.abs_diff(now_ms) > CLOCK_DIFFERENCE_MS_MAX {
        let (seconds, direction) =
            (time_ms.abs_diff(now_ms) / 1000, if time_ms > now_ms { "ahead of" } else { "behind" });
        status.mismatches.push(format!(
            "the primary's cluster time is {seconds} s {direction} this cluster's clocks, which shifts entry IDs and \
             absolute times such as EXPIREAT: check the clocks, and allow ten times as long for it to agree with them"
        ));
    }
    let own_shards =
        Vec::from_iter(context.node.topology.map().shards.iter().map(|shard| shard.slots.clone()));
    match (at.role, standby) {
        (Role::Standby | Role::Promoting, _) => {
            status.lag_ms = progress.lag_ms(context);
            (status.arrived_ms, status.slots_copied) = (progress.moment_ms(), progress.copied.len() as u32);
            (status.primary_rolled_back, status.differences) =
                (progress.primary_rolled_back, progress.differences);
            status.verified_ms = progress.verified_ms();
            let by_layout =
                heard.as_ref().map_or(0, |heard| split_shards(&heard.summary.shards, &own_shards));
            status.split_shards = by_layout.max(progress.split_shards()) as u32;
            status.received_bytes = progress.received_bytes;
            // The remedy for a rollback begins with stopping the primary, so the broken link must not hide it.
            status.error =
                if progress.primary_rolled_back { progress.error } else { status.error.or(progress.error) };
        }
        (Role::Primary | Role::Yielding, Some(theirs)) => {
            status.lag_ms = theirs.arrived_ms.map(|arrived_ms| now_ms.saturating_sub(arrived_ms));
            (status.arrived_ms, status.slots_copied) = (theirs.arrived_ms, theirs.slots_copied);
            (status.received_bytes, status.lost_after_ms) = (theirs.received_bytes, None);
            status.error = status.error.or_else(|| theirs.error.clone());
            status.split_shards = split_shards(&own_shards, &theirs.shards) as u32;
            if let Some(details) = &theirs.details {
                (status.primary_rolled_back, status.differences) =
                    (details.primary_rolled_back, details.differences);
                status.verified_ms = details.verified_ms;
            }
        }
        _ => {}
    }
    status.error =
        status.error.or_else(|| context.login_error().map(|error| format!("on a new connection, {error}")));
    if let Some(heard) = recent {
        let theirs = heard.summary.details.as_ref().and_then(|details| details.login_error.as_ref());
        status.error = status.error.or_else(|| {
            theirs.map(|error| format!("the other cluster cannot log in to this one, and reports: {error}"))
        });
        let difference_ms = now_ms.abs_diff(heard.summary.now_ms + heard.at.elapsed().as_millis() as u64);
        if difference_ms > CLOCK_DIFFERENCE_MS_MAX {
            status.mismatches.push(format!(
                "the clocks of the two clusters differ by {} s, so after a promotion, entry IDs and absolute times differ \
                 from the wall clock for ten times as long: synchronize them",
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

/// The number of the primary's shards whose slots are in several shards of the standby.
fn split_shards(primary: &[Vec<SlotRange>], standby: &[Vec<SlotRange>]) -> usize {
    let standby = Vec::from_iter(standby.iter().cloned().map(SlotSet::new));
    let is_split = |slots: &SlotSet| standby.iter().filter(|theirs| theirs.overlaps(slots)).count() > 1;
    primary.iter().cloned().map(SlotSet::new).filter(is_split).count()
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
