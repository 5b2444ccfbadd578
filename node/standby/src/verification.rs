//! `WEIR STANDBY VERIFY`: asks all feeds of the standby for a verification, and adds up how far they are.

use crate::context::{Context, Verification};
use crate::error::Error;
use crate::link::Link;
use crate::progress::Progress;
use crate::protocol::{FeedVerification, MemberRequest, Request, decode};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use weir_admin::StandbyVerification;
use weir_cluster::level::Feature;
use weir_cluster::map::pairing::Role;
use weir_stream::transfer::SlotSet;

/// The clocks of two nodes of a cluster may disagree by this much.
const SKEW_MS_MAX: u64 = 2000;

/// Starts a verification, or continues the one that was started at `since_ms`.
pub(crate) async fn execute(context: &Context, since_ms: Option<u64>) -> Result<StandbyVerification, Error> {
    let pairing = context.pairing();
    if !matches!(pairing.position.role, Role::Primary | Role::Yielding) {
        return on_standby(context, since_ms).await;
    }
    match Link::new(context).call_any(&pairing.remote, Request::Verify { since_ms }).await {
        Err(Error::Unsupported) => Err(Error::VerifyNeedsLevel8),
        result => result,
    }
}

pub(crate) async fn on_standby(
    context: &Context,
    since_ms: Option<u64>,
) -> Result<StandbyVerification, Error> {
    let (view, now_ms) = (context.node.topology.view(), context.now_ms());
    let primary_level =
        context.heard().map(|heard| heard.summary.details.as_ref().map(|details| details.level));
    if !matches!(view.map.pairing.position.role, Role::Standby | Role::Promoting) {
        return Err(Error::NothingToVerify);
    } else if !view.map.level().has(Feature::Level8)
        || primary_level.is_some_and(|level| level.is_none_or(|level| !level.has(Feature::Level8)))
    {
        return Err(Error::VerifyNeedsLevel8);
    }
    let since_ms =
        since_ms.filter(|since_ms| (1..=now_ms + SKEW_MS_MAX).contains(since_ms)).unwrap_or(now_ms);
    let leaders = view.map.shards.iter().filter_map(|shard| Some(view.live_leader(shard.id)?.number));
    let ask = async |node| match node == view.me {
        true => Some(request(context, since_ms)),
        false => decode(&context.call_member(node, &MemberRequest::Verify { since_ms }).await.ok()?).ok(),
    };
    let feeds = join_all(BTreeSet::from_iter(leaders).into_iter().map(ask)).await;

    let (mut total, mut verified) =
        (StandbyVerification { since_ms, ..Default::default() }, SlotSet::default());
    for feed in feeds.into_iter().flatten().flatten() {
        verified = verified.with(&SlotSet::new(feed.verified));
        (total.keys, total.bytes) = (total.keys + feed.keys, total.bytes + feed.bytes);
        total.differences.extend(feed.differences);
    }
    total.slots_verified = verified.len() as u32;
    let progress = Progress::collect(context).await;
    let no_leader = progress.unsettled.map(|shard| format!("shard {} of the standby has no leader", shard.0));
    total.error = context.link_error.lock().as_ref().map(Error::to_string).or(progress.error).or(no_leader);
    Ok(total)
}

/// Makes this node's feeds verify their slots, unless they have started a verification since `since_ms`.
pub(crate) fn request(context: &Context, since_ms: u64) -> Vec<FeedVerification> {
    let recent = since_ms..=context.now_ms().max(since_ms) + SKEW_MS_MAX;
    let mut feeds = context.feeds.lock();
    let report = |job: &mut Verification| {
        if !recent.contains(&job.since_ms) {
            *job = Verification::starting_at(since_ms);
        }
        job.is_urgent = true;
        let (verified, differences) = (job.verified.ranges().to_vec(), job.differences.clone());
        FeedVerification { verified, keys: job.keys, bytes: job.bytes, differences }
    };
    feeds.values_mut().map(|feed| &mut feed.verification).map(report).collect()
}
