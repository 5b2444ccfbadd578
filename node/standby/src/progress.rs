//! How far the primary's data has arrived in all shards, and whether they have logged the cluster's role.

use crate::context::Context;
use crate::protocol::{MemberRequest, ShardReport, decode};
use crate::roles::Floors;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use weir_cluster::ShardId;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::pairing::{Origin, Takeover};
use weir_shard::ShardHandle;
use weir_stream::SlotRange;
use weir_stream::transfer::{Arrival, Mode, SlotSet};

/// Everything in it is true of some past state, and so is a lower bound.
#[derive(Default)]
pub(crate) struct Progress {
    /// The newest round of each slot that has had one.
    arrivals: Vec<(SlotRange, Arrival)>,
    /// Stands in for a round of the other slots, if this cluster was the primary.
    origin: Option<Arrival>,
    /// The slots whose final state for the current attempt has arrived.
    fenced: SlotSet,
    pub(crate) copied: SlotSet,
    /// A shard that has not logged the cluster's role, or has not reported.
    pub(crate) unsettled: Option<ShardId>,
    pub(crate) keys: u64,
    version: u64,
    pub(crate) received_bytes: u64,
    pub(crate) error: Option<String>,
}

impl Progress {
    /// From the stored reports and this node's replicas.
    pub(crate) fn known(context: &Context) -> Progress {
        let mut reports = context.reports.lock().clone();
        for shard in context.node.shards.all() {
            let local = report(context, &shard);
            let newest = |report: &ShardReport| {
                (report.role_epoch, report.arrivals.iter().map(|(_, one)| one.as_of_ms).max())
            };
            match reports.get_mut(&shard.id()).filter(|_| !shard.serving()) {
                Some(known) if newest(&local) <= newest(known) => {}
                Some(known) => (known.role_epoch, known.arrivals) = (local.role_epoch, local.arrivals),
                None => drop(reports.insert(shard.id(), local)),
            }
        }
        Progress::of(&context.node.topology.map(), &reports)
    }

    /// Asks the leaders first.
    pub(crate) async fn collect(context: &Context) -> Progress {
        let view = context.node.topology.view();
        let mut asked = BTreeMap::<_, Vec<_>>::new();
        for shard in &view.map.shards {
            let leader = view.live_leader(shard.id).map(|node| node.number);
            let node = leader.or_else(|| shard.replicas.iter().copied().find(|node| view.reachable(*node)));
            node.into_iter().for_each(|node| asked.entry(node).or_default().push(shard.id));
        }
        let ask = async |(node, shards): (_, Vec<ShardId>)| match node == view.me {
            true => Some(reports(context, &shards)),
            false => decode(&context.call_member(node, &MemberRequest::Report(shards)).await.ok()?).ok(),
        };
        let replies = join_all(asked.into_iter().map(ask)).await;
        {
            let mut reports = context.reports.lock();
            reports.retain(|shard, _| view.map.shard(*shard).is_some());
            reports.extend(replies.into_iter().flatten().flatten().map(|report| (report.shard, report)));
        }
        Progress::known(context)
    }

    fn of(map: &ClusterMap, reports: &BTreeMap<ShardId, ShardReport>) -> Progress {
        let pairing = &map.pairing;
        let switchover = pairing.position.takeover.as_ref().filter(|_| pairing.origin == Origin::Complete);
        let origin = switchover.map(|takeover| Arrival {
            as_of_ms: pairing.since_ms,
            moment_ms: takeover.moment_ms,
            ..Arrival::default()
        });
        let (mut progress, mut arrivals) = (Progress { origin, ..Progress::default() }, Vec::new());
        for shard in &map.shards {
            let report = reports.get(&shard.id);
            progress.keys += report.map_or(0, |report| report.keys);
            progress.version = progress.version.max(report.map_or(0, |report| report.version));
            match report.filter(|report| report.role_epoch == pairing.shard_role.epoch) {
                Some(report) => {
                    arrivals.extend(&report.arrivals);
                    progress.received_bytes += report.received_bytes;
                    progress.error = progress.error.or_else(|| report.error.clone());
                }
                None if shard.slots.is_empty() => {}
                None => progress.unsettled = Some(shard.id),
            }
        }
        arrivals.sort_by_key(|(_, arrival): &(SlotRange, Arrival)| std::cmp::Reverse(arrival.as_of_ms));
        for (range, arrival) in arrivals {
            let slots = SlotSet::new(vec![range]);
            progress
                .arrivals
                .extend(slots.without(&progress.copied).ranges().iter().map(|new| (*new, arrival)));
            progress.copied = progress.copied.with(&slots);
            if arrival.mode == Mode::Fenced(pairing.position.attempt) {
                progress.fenced = progress.fenced.with(&slots);
            }
        }
        progress
    }

    /// The time on this cluster's clock before which all writes have arrived.
    pub(crate) fn as_of_ms(&self) -> Option<u64> {
        self.earliest(|arrival| arrival.as_of_ms)
    }

    /// The same on the primary's clock.
    pub(crate) fn moment_ms(&self) -> Option<u64> {
        self.earliest(|arrival| arrival.moment_ms)
    }

    fn earliest(&self, time: fn(&Arrival) -> u64) -> Option<u64> {
        let rest = if self.copied.is_all() { u64::MAX } else { time(&self.origin?) };
        Some(self.arrivals.iter().map(|(_, arrival)| time(arrival)).fold(rest, u64::min))
    }

    /// Whether every slot has the state in which the primary stopped for the current attempt.
    pub(crate) fn is_final(&self) -> bool {
        self.fenced.is_all()
    }

    pub(crate) fn takeover(&self, forced: bool) -> Takeover {
        let versions = self.arrivals.iter().map(|(range, arrival)| (*range, arrival.version)).collect();
        Takeover { forced, moment_ms: self.moment_ms().unwrap_or(0), versions }
    }

    /// With `now_ms`, the primary is assumed to have gone on writing until then.
    pub(crate) fn floors(&self, now_ms: Option<u64>) -> Floors {
        let origin = self.origin.iter().filter(|_| !self.copied.is_all());
        let stamp_ms =
            self.arrivals.iter().map(|(_, arrival)| arrival).chain(origin).map(|arrival| match now_ms {
                Some(now_ms) => {
                    arrival.stamp_ms.max(arrival.moment_ms) + now_ms.saturating_sub(arrival.as_of_ms) + 1
                }
                None => arrival.stamp_ms,
            });
        Floors { version: self.version, stamp_ms: stamp_ms.max().unwrap_or(0) }
    }
}

/// The reports of those `shards` that this node holds.
pub(crate) fn reports(context: &Context, shards: &[ShardId]) -> Vec<ShardReport> {
    shards.iter().filter_map(|shard| Some(report(context, &context.node.shards.get(*shard)?))).collect()
}

fn report(context: &Context, shard: &ShardHandle) -> ShardReport {
    let (received_bytes, error) = {
        let feeds = context.feeds.lock();
        let mut feeds = feeds.iter().filter(|((id, _), _)| *id == shard.id()).map(|(_, feed)| feed);
        (feeds.clone().map(|feed| feed.received_bytes).sum(), feeds.find_map(|feed| feed.error.clone()))
    };
    shard.machine(|machine| ShardReport {
        shard: shard.id(),
        role_epoch: machine.role().epoch,
        keys: machine.stats().keys,
        version: machine.last_version(),
        arrivals: machine.arrivals().to_vec(),
        received_bytes,
        error,
    })
}
