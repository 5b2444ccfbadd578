//! How much of the primary's data has arrived in the shards, and whether they have logged the cluster's role.

use crate::context::Context;
use crate::error::Error;
use crate::planted;
use crate::protocol::{MemberRequest, ReportDetails, Reports, ShardReport, decode};
use crate::roles::Floors;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::pairing::{Origin, Pairing, Takeover};
use weir_shard::ShardHandle;
use weir_stream::transfer::{Arrival, Check, ClockStart, Mode, Provenance, SlotSet};
use weir_stream::{Machine, SlotRange};

/// Cluster time runs at most a tenth faster or slower than real time.
const SLEW_DIVISOR: u64 = 10;
/// A margin for the round trip between the clusters, and for the difference between the clocks of two nodes.
const ROUND_TRIP_MS_MAX: u64 = 1000;

const DIFFERS: &str =
    "a verification has found that the standby differs from the primary, and the repair has not finished";

/// The replication progress of all shards. It is built from reports about past states, so it is a lower
/// bound.
#[derive(Default)]
pub(crate) struct Progress {
    /// The newest round of each slot that has had one.
    arrivals: Vec<(SlotRange, Arrival)>,
    /// If this cluster was the primary before a switchover, the state that it had then. It is used for the
    /// slots that have had no round yet.
    origin: Option<Arrival>,
    /// The source of each slot's newest round, and the shard that has it. Empty below format level 8.
    provenance: Vec<(SlotRange, (Provenance, ShardId))>,
    /// The newest verification of each slot that has had one.
    checks: Vec<(SlotRange, Check)>,
    /// The slots whose final state for the current attempt has arrived.
    fenced: SlotSet,
    pub(crate) copied: SlotSet,
    /// A shard that has not logged the cluster's role, or has not reported.
    pub(crate) unsettled: Option<ShardId>,
    pub(crate) keys: u64,
    version: u64,
    pub(crate) received_bytes: u64,
    pub(crate) error: Option<String>,
    pub(crate) primary_rolled_back: bool,
    pub(crate) differences: u64,
    /// Whether some of the `differences` have not been repaired yet.
    pub(crate) differs: bool,
}

impl Progress {
    /// Computes the progress from the stored reports and this node's replicas, without contacting other
    /// nodes.
    pub(crate) fn known(context: &Context) -> Progress {
        let mut reports = context.reports.lock().clone();
        for shard in context.node.shards.all() {
            let local = report(context, &shard);
            let newest = |report: &ShardReport| {
                (report.role_epoch, report.arrivals.iter().map(|(_, one)| one.as_of_ms).max())
            };
            match reports.get_mut(&shard.id()).filter(|_| !shard.serving()) {
                Some(known) if newest(&local) <= newest(known) => {}
                Some(known) => {
                    (known.role_epoch, known.arrivals) = (local.role_epoch, local.arrivals);
                    (known.details.provenance, known.details.checks) =
                        (local.details.provenance, local.details.checks);
                }
                None => store(&mut reports, local),
            }
        }
        Progress::of(&context.node.topology.map(), &reports)
    }

    /// Asks the shards' leaders for new reports, and then computes the progress.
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
            false => decode(&context.call_member(node, &MemberRequest::Report(shards)).await.ok()?)
                .ok()
                .map(Reports::into_vec),
        };
        let replies = join_all(asked.into_iter().map(ask)).await;
        {
            let mut reports = context.reports.lock();
            reports.retain(|shard, _| view.map.shard(*shard).is_some());
            replies.into_iter().flatten().flatten().for_each(|report| store(&mut reports, report));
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
                    let details = &report.details;
                    progress
                        .provenance
                        .extend(details.provenance.iter().map(|(range, round)| (*range, (*round, shard.id))));
                    progress
                        .checks
                        .extend(details.checks.iter().filter(|(_, check)| check.is_verification()));
                    progress.primary_rolled_back |= details.primary_rolled_back;
                    progress.differences += details.differences;
                    progress.differs |= details.differs;
                }
                None if shard.slots.is_empty() => {}
                None => progress.unsettled = Some(shard.id),
            }
        }
        progress.copied = slots_of(arrivals.iter());
        let is_final =
            |(_, arrival): &&(SlotRange, Arrival)| arrival.mode == Mode::Fenced(pairing.position.attempt);
        progress.fenced = slots_of(arrivals.iter().filter(is_final));
        progress.arrivals = newest(arrivals, |arrival| arrival.as_of_ms);
        progress.provenance = newest(progress.provenance, |(round, _)| round.received_ms);
        progress.checks = newest(progress.checks, |check| check.at_ms);
        progress.differs |= progress.checks.iter().any(|(_, check)| check.differs);
        progress.error = match progress.primary_rolled_back {
            true => Some(Error::RolledBack.to_string()),
            false => progress.error.or_else(|| progress.differs.then(|| DIFFERS.to_owned())),
        };
        progress
    }

    /// The age of the oldest write that this cluster may lack.
    pub(crate) fn lag_ms(&self, context: &Context) -> Option<u64> {
        let (wall_ms, clock_ms) = (context.now_ms(), context.node.clock.now_ms());
        let ages = self.provenance.iter().map(|(_, (round, _))| age_ms(round, wall_ms, clock_ms));
        Some(ages.fold(wall_ms.saturating_sub(self.as_of_ms()?), u64::max))
    }

    /// The primary's estimated time when this cluster's clock shows `clock_ms`.
    pub(crate) fn primary_ms(&self, clock_ms: u64) -> Option<u64> {
        let latest =
            self.provenance.iter().map(|(_, (round, _))| round).max_by_key(|round| round.received_ms)?;
        Some(latest.primary_ms + clock_ms.saturating_sub(latest.received_ms))
    }

    /// Returns the wall time of the oldest verification among all slots, or `None` if some slot has had none.
    pub(crate) fn verified_ms(&self) -> Option<u64> {
        self.checks
            .iter()
            .map(|(_, check)| check.at_ms)
            .min()
            .filter(|_| slots_of(self.checks.iter()).is_all())
    }

    /// The number of the primary's shards whose rounds have gone to several shards of this cluster. It needs no contact
    /// with the primary.
    pub(crate) fn split_shards(&self) -> usize {
        let mut receivers = BTreeMap::<u64, BTreeSet<ShardId>>::new();
        for (_, (round, shard)) in &self.provenance {
            round
                .mark
                .into_iter()
                .for_each(|mark| _ = receivers.entry(mark.epoch).or_default().insert(*shard));
        }
        receivers.values().filter(|shards| shards.len() > 1).count()
    }

    /// The time on this cluster's clock before which all writes have arrived.
    pub(crate) fn as_of_ms(&self) -> Option<u64> {
        self.earliest(|arrival| arrival.as_of_ms)
    }

    /// Returns the time on the primary's clock before which all writes have arrived.
    pub(crate) fn moment_ms(&self) -> Option<u64> {
        self.earliest(|arrival| arrival.moment_ms)
    }

    fn earliest(&self, time: fn(&Arrival) -> u64) -> Option<u64> {
        let rest = if self.copied.is_all() { u64::MAX } else { time(&self.origin?) };
        Some(self.arrivals.iter().map(|(_, arrival)| time(arrival)).fold(rest, u64::min))
    }

    /// Whether every slot has received the primary's final state for the current switchover attempt.
    pub(crate) fn is_final(&self) -> bool {
        self.fenced.is_all()
    }

    pub(crate) fn takeover(&self, forced: bool) -> Takeover {
        // A primary that was rolled back reuses key versions, so any of its keys may be unreplicated.
        let version = |arrival: &Arrival| if self.primary_rolled_back { 0 } else { arrival.version };
        let versions = self.arrivals.iter().map(|(range, arrival)| (*range, version(arrival))).collect();
        Takeover { forced, moment_ms: self.moment_ms().unwrap_or(0), versions }
    }

    /// Returns the key version and time from which this cluster continues if it starts to accept writes now.
    /// If the takeover is `forced`, it assumes that the primary kept writing, with its clock running as fast
    /// as allowed.
    pub(crate) fn floors(&self, context: &Context, forced: bool) -> Floors {
        let (wall_ms, clock_ms) = (context.now_ms(), context.node.clock.now_ms());
        let rounds = self.provenance.iter().map(|(_, (round, _))| round);
        let time_ms = if forced {
            let reach = |round: &Provenance| {
                let elapsed_ms = age_ms(round, wall_ms, clock_ms);
                round.primary_ms + elapsed_ms + round.behind_ms.min(elapsed_ms / SLEW_DIVISOR) + 1
            };
            rounds.map(reach).max()
        } else {
            rounds.map(|round| round.primary_ms).chain(self.primary_ms(clock_ms)).max()
        };
        let arrivals = self.arrivals.iter().map(|(_, arrival)| arrival);
        let stamp_ms = arrivals.clone().map(|arrival| arrival.stamp_ms).max().unwrap_or(0);
        if let Some(time_ms) = time_ms {
            let time_ms = planted::time_after_promotion(time_ms, wall_ms);
            let (time_ms, log_ms) = (stamp_ms.max(time_ms), context.node.clock.log_now_ms());
            let start = Some(ClockStart { epoch: 0, time_ms, wall_ms, log_ms });
            return Floors { version: self.version, stamp_ms: time_ms, start };
        }

        let reach = |arrival: &Arrival| {
            arrival.stamp_ms.max(arrival.moment_ms) + wall_ms.saturating_sub(arrival.as_of_ms) + 1
        };
        // After a switchover, the other cluster has continued this one's time.
        let origin = self.origin.filter(|_| !self.copied.is_all()).map(|origin| {
            match context.node.topology.map().level().has(Feature::Level8) {
                true => clock_ms + wall_ms.saturating_sub(origin.as_of_ms) / SLEW_DIVISOR + 1,
                false => reach(&origin),
            }
        });
        let reached_ms = arrivals.map(reach).chain(origin).filter(|_| forced).max();
        Floors { version: self.version, stamp_ms: reached_ms.unwrap_or(stamp_ms), start: None }
    }
}

/// An upper bound of the time since the primary took the state of `round`.
fn age_ms(round: &Provenance, wall_ms: u64, clock_ms: u64) -> u64 {
    let (by_wall_ms, by_clock_ms) =
        (wall_ms.saturating_sub(round.asked_ms), clock_ms.saturating_sub(round.received_ms));
    if by_clock_ms <= by_wall_ms + by_wall_ms / SLEW_DIVISOR + ROUND_TRIP_MS_MAX {
        return by_wall_ms.max(by_clock_ms);
    }
    // The wall clocks have been set back, and cluster time has run slow since.
    by_clock_ms + by_clock_ms / (SLEW_DIVISOR - 1) + ROUND_TRIP_MS_MAX
}

fn slots_of<'a, T: 'a>(values: impl Iterator<Item = &'a (SlotRange, T)>) -> SlotSet {
    SlotSet::new(values.map(|(range, _)| *range).collect())
}

/// Keeps only the newest value for each slot. There can be several, because a shard still reports values for
/// slots that have moved to another shard.
fn newest<T: Copy>(mut values: Vec<(SlotRange, T)>, time: fn(&T) -> u64) -> Vec<(SlotRange, T)> {
    values.sort_by_key(|(_, value)| std::cmp::Reverse(time(value)));
    let (mut kept, mut seen) = (Vec::new(), SlotSet::default());
    for (range, value) in values {
        let slots = SlotSet::new(vec![range]);
        kept.extend(slots.without(&seen).ranges().iter().map(|new| (*new, value)));
        seen = seen.with(&slots);
    }
    kept
}

/// The reports of those `shards` that this node holds.
pub(crate) fn reports(context: &Context, shards: &[ShardId]) -> Vec<ShardReport> {
    shards.iter().filter_map(|shard| Some(report(context, &context.node.shards.get(*shard)?))).collect()
}

/// Stores a shard's report. A rollback in the earlier report is carried over until the next round or a change
/// of role, because the new report may come from a replica that has not applied the record of it.
fn store(reports: &mut BTreeMap<ShardId, ShardReport>, mut report: ShardReport) {
    let rounds_ms =
        |report: &ShardReport| report.details.provenance.iter().map(|(_, round)| round.received_ms).max();
    report.details.primary_rolled_back |= reports.get(&report.shard).is_some_and(|earlier| {
        earlier.details.primary_rolled_back
            && earlier.role_epoch == report.role_epoch
            && rounds_ms(&report) <= rounds_ms(earlier)
    });
    reports.insert(report.shard, report);
}

/// Whether the shard has logged a rollback of the primary that neither a round nor the operator has resolved.
fn has_logged_rollback(machine: &Machine, pairing: &Pairing) -> bool {
    let mut slots = slots_of(machine.checks().iter().filter(|(_, check)| *check == Check::ROLLED_BACK));
    if slots.is_empty() || machine.role().epoch != pairing.shard_role.epoch {
        return false;
    }
    if pairing.origin == Origin::Discarded {
        // Only the slots that were copied since the operator's decision count.
        slots = slots.intersection(&slots_of(machine.arrivals().iter()));
    }
    slots.overlaps(&machine.owned_slots())
}

fn report(context: &Context, shard: &ShardHandle) -> ShardReport {
    let pairing = context.pairing();
    let mut report = shard.machine(|machine| ShardReport {
        shard: shard.id(),
        role_epoch: machine.role().epoch,
        keys: machine.stats().keys,
        version: machine.last_version(),
        arrivals: machine.arrivals().to_vec(),
        received_bytes: 0,
        error: None,
        details: ReportDetails {
            provenance: machine.provenance().to_vec(),
            checks: machine.checks().to_vec(),
            primary_rolled_back: has_logged_rollback(machine, &pairing),
            ..ReportDetails::default()
        },
    });
    for (_, feed) in context.feeds.lock().iter().filter(|((id, _), _)| *id == shard.id()) {
        report.received_bytes += feed.received_bytes;
        report.error = report.error.or_else(|| feed.error.as_ref().map(Error::to_string));
        report.details.primary_rolled_back |= feed.error == Some(Error::RolledBack);
        report.details.differences += feed.differences;
        report.details.differs |= feed.verification.is_running && !feed.verification.differences.is_empty();
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::Slot;

    fn report(role_epoch: u64, round_ms: u64, primary_rolled_back: bool) -> ShardReport {
        let round = Provenance { received_ms: round_ms, ..Provenance::default() };
        let provenance = vec![(SlotRange { first: Slot(0), last: Slot(0) }, round)];
        ShardReport {
            shard: ShardId(0),
            role_epoch,
            keys: 0,
            version: 0,
            arrivals: Vec::new(),
            received_bytes: 0,
            error: None,
            details: ReportDetails { provenance, primary_rolled_back, ..ReportDetails::default() },
        }
    }

    #[test]
    fn a_rollback_is_reported_until_the_next_round_or_role_change() {
        let is_still_reported = |next: ShardReport| {
            let mut reports = BTreeMap::new();
            store(&mut reports, report(1, 100, true));
            store(&mut reports, next);
            reports[&ShardId(0)].details.primary_rolled_back
        };
        assert!(is_still_reported(report(1, 100, false)), "this replica lags");
        assert!(!is_still_reported(report(1, 101, false)));
        assert!(!is_still_reported(report(2, 100, false)));
    }
}
