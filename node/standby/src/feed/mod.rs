//! The standby's end of a feed: pulls the changes of some slots, and logs them in the shard that this node leads.

mod log;
mod puller;
mod verifier;

use crate::context::{Context, FeedKey, Pinned};
use crate::error::Error;
use crate::protocol::{Added, Audit, Digests, Open, OpenTerms, Origin, Part, Then};
use crate::source::CHUNK_WEIGHT_MAX;
use crate::{catalog, hashing, planted};
use log::{Frees, Log};
use puller::Puller;
use std::convert::Infallible;
use std::sync::Arc;
use verifier::Verifier;
use weir_cluster::map::pairing::{self, Pairing, Role};
use weir_env::in_place;
use weir_env::time::{Duration, Instant};
use weir_shard::ShardHandle;
use weir_stream::Rules;
use weir_stream::transfer::{
    Arrival, Check, HistoryStep, Inventory, InventoryPage, Mode, Provenance, RoundEnd, SlotSet,
};
use weir_stream::{Machine, Rule};

/// The time between the starts of two rounds. `ROUND_BUSY` applies after a round with changes, `ROUND_IDLE`
/// after an empty round, and `ROUND_URGENT` while an operator waits for a switchover or a verification.
const ROUND_BUSY: Duration = Duration::from_millis(250);
const ROUND_IDLE: Duration = Duration::from_millis(500);
const ROUND_URGENT: Duration = Duration::from_millis(25);
const PAGE_BYTES_MAX: usize = 256 << 10;

type Pages<'a> = &'a mut (dyn Iterator<Item = InventoryPage> + Send);

pub(crate) struct Feed {
    context: Arc<Context>,
    shard: ShardHandle,
    key: FeedKey,
    slots: SlotSet,
}

/// A feed that is open on both sides.
struct Session<'a, 'p> {
    feed: &'a Feed,
    puller: &'p mut Puller<'a>,
    log: Log<'a>,
    verifier: Verifier<'a>,
    /// The last round for which the standby is known to have the primary's users and functions as well as its
    /// data.
    confirmed: Option<Arrival>,
}

/// What the standby knew just before it asked for a round.
#[derive(Clone, Copy)]
struct Asked {
    at: Instant,
    wall_ms: u64,
    catalog: Option<(u64, u64)>,
}

/// When the first reply for a round arrived. The primary had read its clock by then.
#[derive(Clone, Copy)]
struct Answered {
    at: Instant,
    clock_ms: u64,
}

/// The facts about a published round that decide when the next one starts.
struct Published {
    asked: Instant,
    has_changes: bool,
    mode: Mode,
    /// Whether both clusters are at format level 8.
    can_verify: bool,
}

impl Feed {
    pub(crate) fn new(context: Arc<Context>, shard: ShardHandle, key: FeedKey) -> Feed {
        Feed { context, shard, slots: SlotSet::new(key.1.clone()), key }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut puller = Puller::new(&self.context, &self.key);
        loop {
            let Err(error) = Box::pin(self.follow(&mut puller)).await;
            puller.fail(error).await;
        }
    }

    /// Opens a feed on both sides, and logs its rounds until something fails.
    async fn follow<'a>(&'a self, puller: &mut Puller<'a>) -> Result<Infallible, Error> {
        let (context, pairing) = (&*self.context, self.context.pairing());
        if context.link_error.lock().is_some() {
            return Err(Error::Ended);
        }
        let log = Log::open(context, &self.shard, pairing.shard_role.epoch, &self.slots).await?;
        let verifier = Verifier::new(context, &self.shard, &self.key);
        let mut session = Session { feed: self, puller, log, verifier, confirmed: self.oldest_arrival() };
        let Err(error) = Box::pin(self.log_rounds(&mut session, &pairing)).await;
        if error == Error::RolledBack && session.log.has_history {
            // A forced promotion must know of the rollback even after a restart. If this write fails, the next attempt
            // repeats it.
            let step = HistoryStep::Checked { feed: session.log.number, check: Check::ROLLED_BACK };
            let _ = session.log.record(step).await;
        }
        Err(error)
    }

    async fn log_rounds(
        &self,
        session: &mut Session<'_, '_>,
        pairing: &Pairing,
    ) -> Result<Infallible, Error> {
        let rules = self.shard.machine(Machine::rules);
        let mut round = session.first_round(pairing).await?;
        loop {
            self.wait_for_round(&round, &session.verifier).await;
            // The primary learns this shard's format level only when a feed opens.
            if self.shard.machine(Machine::rules) != rules {
                return Err(Error::Ended);
            }
            let audit = if round.can_verify { session.verifier.next_audit() } else { None };
            round = session.round(self.ask(), audit, None).await?;
            session.verifier.after_round(&session.log).await?;
        }
    }

    async fn wait_for_round(&self, last: &Published, verifier: &Verifier<'_>) {
        loop {
            let pairing = self.context.pairing();
            let awaits_fence = pairing.position.role == Role::Promoting
                && last.mode != Mode::Fenced(pairing.position.attempt);
            let interval = match (awaits_fence || last.can_verify && verifier.is_urgent(), last.has_changes) {
                (true, _) => ROUND_URGENT,
                (false, true) => ROUND_BUSY,
                (false, false) => ROUND_IDLE,
            };
            match interval.checked_sub(last.asked.elapsed()).filter(|left| !left.is_zero()) {
                Some(left) => self.context.pause(left, pairing.version).await,
                None => return,
            }
        }
    }

    fn ask(&self) -> Asked {
        Asked {
            at: Instant::now(),
            wall_ms: self.context.now_ms(),
            catalog: self.context.pairing().catalog_versions,
        }
    }

    fn answered(&self) -> Answered {
        Answered { at: Instant::now(), clock_ms: self.context.node.clock.now_ms() }
    }

    fn chunk_weight(&self) -> usize {
        self.context.node.batch_bytes_max.min(CHUNK_WEIGHT_MAX)
    }

    /// Builds the request that opens a feed on the primary, with the fingerprints of `inventory`.
    fn request(&self, pairing: &Pairing, machine: &Machine, inventory: &Inventory) -> Open {
        let is_ours = |range| self.slots.overlaps(&SlotSet::new(vec![range]));
        let is_copied = SlotSet::new(machine.arrivals().iter().map(|(range, _)| *range).collect());
        // If the operator has discarded the standby's earlier writes, only the slots that were copied since then count.
        let counts = |range| {
            pairing.origin != pairing::Origin::Discarded || is_copied.covers(&SlotSet::new(vec![range]))
        };
        let rounds = machine.provenance().iter().filter(|(range, _)| is_ours(*range) && counts(*range));
        let (marked, marks): (Vec<_>, Vec<_>) =
            rounds.filter_map(|(range, round)| Some((*range, round.mark?))).unzip();
        let differs = machine.checks().iter().any(|(range, check)| check.differs && is_ours(*range));
        let has_diverged = matches!(pairing.origin, pairing::Origin::Diverged | pairing::Origin::Discarded);
        // A former primary may have receipts that it never sent to its standby at level 7, in keys of equal versions.
        let may_have_more = has_diverged || machine.rules().has(Rule::JobReceipts);
        let terms = OpenTerms {
            shard_slots: machine.owned_ranges(),
            marks,
            marks_cover_all: SlotSet::new(marked).covers(&self.slots)
                && !differs
                && !machine.has_staged(&self.slots),
            // With no keys, the list of fingerprints is empty, and so is also a valid list of digests.
            has_digests: inventory.keys().stats().keys == 0,
            has_scheduler: machine.rules().has(Rule::FairScheduler),
        };
        Open {
            pair: pairing.position.pair,
            term: pairing.position.term,
            ranges: self.key.1.clone(),
            fingerprints: inventory.fingerprints(),
            trusts_versions: !differs && (!may_have_more || is_copied.covers(&self.slots)),
            chunk_weight: self.chunk_weight(),
            terms: Added(Some(terms)),
            has_level9: Added(Some(machine.rules().has(Rule::Quotas))),
            has_level10: Added(Some(machine.rules() >= Rules::Level10)),
        }
    }

    /// The oldest arrival among the feed's slots, or `None` unless every slot has completed a round.
    fn oldest_arrival(&self) -> Option<Arrival> {
        let mut arrivals = self.shard.machine(|machine| machine.arrivals().to_vec());
        arrivals.retain(|(range, _)| self.slots.overlaps(&SlotSet::new(vec![*range])));
        let is_complete =
            SlotSet::new(arrivals.iter().map(|(range, _)| *range).collect()).covers(&self.slots);
        arrivals
            .into_iter()
            .map(|(_, arrival)| arrival)
            .min_by_key(|arrival| arrival.as_of_ms)
            .filter(|_| is_complete)
    }
}

impl Session<'_, '_> {
    /// Opens the feed on the primary, and logs the round that compares the two sides.
    async fn first_round(&mut self, pairing: &Pairing) -> Result<Published, Error> {
        let (feed, machine) = (self.feed, self.feed.shard.machine(Machine::clone));
        let (mut inventory, mut open, held_memory, held_data) = in_place(move || {
            let inventory = machine.inventory(&feed.slots);
            let (served, staged) = (machine.slice(&feed.slots), inventory.keys());
            let memory = served.pinned_bytes().max(staged.pinned_bytes());
            let data = served.stats().data_bytes().max(staged.stats().data_bytes());
            let open = feed.request(pairing, &machine, &inventory);
            (inventory, open, memory, data)
        });
        // The inventory may hold the last reference to a lot of data, so have it freed in the background.
        let _pinned = Pinned(inventory.keys().clone(), feed.shard.clone());
        let mut asked = feed.ask();
        let mut opened = self.puller.open(open.clone()).await;
        if matches!(opened, Err(Error::ContentsNeeded)) {
            open = with_digests(open, hashing::digests(inventory.keys(), true).await?);
            asked = feed.ask();
            opened = self.puller.open(open.clone()).await;
        }
        let (opened, answered) = (opened?, feed.answered());
        inventory.skip(&opened.equal);
        if opened.data_bytes.get().is_some() && open.terms.get().is_some_and(|terms| terms.has_digests) {
            let details = self.puller.next(None, None).await?.details.0.ok_or(Error::Unsupported)?;
            inventory.skip(&details.equal);
            inventory.use_contents();
        }
        let frees_disk = opened.data_bytes.get().is_some_and(|bytes| *bytes < held_data);
        self.log.frees = Frees { memory: opened.memory_bytes < held_memory, disk: frees_disk };
        let page_bytes = feed.chunk_weight().min(PAGE_BYTES_MAX);
        let round = self.round(asked, None, Some((answered, &mut inventory.pages(page_bytes)))).await;
        self.log.frees = Frees::default();
        drop(inventory);
        round
    }

    /// Fetches and logs one round. Each part is logged while the next one is being fetched. `first` is set
    /// for a feed's first round, and holds the time of the reply that opened the feed and the pages of the
    /// inventory.
    async fn round(
        &mut self,
        asked: Asked,
        audit: Option<Audit>,
        first: Option<(Answered, Pages<'_>)>,
    ) -> Result<Published, Error> {
        let (answered, mut pages) = first.unzip();
        let page = pages.as_mut().and_then(|pages| in_place(|| pages.next()));
        let mut part = self.puller.next(page, audit).await?;
        let (answered, mut has_changes) = (answered.unwrap_or_else(|| self.feed.answered()), false);
        let round_trip = answered.at.duration_since(asked.at);
        let origin = part.details.get().map(|details| details.origin);
        let catalogs = origin.and_then(|origin| origin.catalog).zip(asked.catalog);
        let is_rolled_back = catalogs.is_some_and(|(theirs, ours)| !catalog::covers(theirs, ours));
        if planted::catalog_rolled_back(is_rolled_back) {
            return Err(Error::RolledBack);
        }
        loop {
            self.verifier.receive(part.details.0.as_mut().and_then(|details| details.digests.take()));
            let is_empty = part.chunks.is_empty();
            has_changes |= !is_empty;
            if part.then == Then::NextRound {
                break;
            }
            let page = pages
                .as_mut()
                .filter(|_| part.then == Then::NextPage)
                .and_then(|pages| in_place(|| pages.next()));
            (_, part) = tokio::try_join!(biased; self.log.append(&part, None), self.puller.next(page, None))?;
            if !is_empty {
                self.puller.succeed(false);
            }
        }
        let arrival = self.arrival(&part, origin, asked).await?;
        let mut provenance = provenance(&part.source, origin, asked.wall_ms, answered.clock_ms);
        provenance.received_ms = self.feed.shard.machine(|machine| {
            read_by_ms(&provenance, round_trip, machine.provenance().iter().map(|(_, earlier)| earlier))
        });
        self.log.append(&part, Some(RoundEnd { arrival, provenance })).await?;
        self.puller.succeed(true);
        let can_verify = self.log.has_history && provenance.mark.is_some();
        Ok(Published { asked: asked.at, has_changes, mode: arrival.mode, can_verify })
    }

    /// Returns the point in time up to which the round of `part` brings the standby. That time may be
    /// reported only once the standby also has the users and functions as of then, so this fetches them
    /// first.
    async fn arrival(&mut self, part: &Part, origin: Option<Origin>, asked: Asked) -> Result<Arrival, Error> {
        let arrival = Arrival { as_of_ms: asked.wall_ms, ..part.source };
        let origin = planted::catalog_origin(origin);
        match origin.map(|origin| origin.catalog) {
            None => {}
            Some(Some(versions)) => catalog::reach(&self.feed.context, versions).await?,
            Some(None) => {
                let Arrival { as_of_ms, moment_ms, .. } =
                    self.confirmed.ok_or(Error::NoPrimaryMetadataLeader)?;
                return Ok(Arrival { as_of_ms, moment_ms, ..arrival });
            }
        }
        Ok(*self.confirmed.insert(arrival))
    }
}

fn with_digests(open: Open, digests: Digests) -> Open {
    let terms = Added(open.terms.0.map(|terms| OpenTerms { has_digests: true, ..terms }));
    Open { fingerprints: digests, trusts_versions: false, terms, ..open }
}

/// Describes where a round came from. A primary of an earlier release sends no `origin`, and its time is then the later
/// of its last batch timestamp and its wall time.
fn provenance(source: &Arrival, origin: Option<Origin>, asked_ms: u64, received_ms: u64) -> Provenance {
    let primary_ms = origin.map_or_else(|| source.stamp_ms.max(source.moment_ms), |origin| origin.time_ms);
    let (mark, behind_ms) =
        (origin.and_then(|origin| origin.mark), source.moment_ms.saturating_sub(primary_ms));
    Provenance { mark, primary_ms, behind_ms, asked_ms, received_ms }
}

/// Returns a time on this cluster's clock by which the primary had read its own clock for `round`.
///
/// Using the arrival time of a late reply would set the estimate of the primary's time back by the delay, and
/// prolong every lock after a switchover. Earlier rounds limit that error, because the primary's time runs at
/// 90% of real time or faster, and does not run slow at all while it is behind the primary's wall clocks.
fn read_by_ms<'a>(
    round: &Provenance,
    round_trip: Duration,
    earlier: impl Iterator<Item = &'a Provenance>,
) -> u64 {
    // A smaller gap may be mere rounding.
    const CATCHING_UP_MS_MIN: u64 = 10;
    let bounds = earlier.filter_map(|earlier| {
        let advance_ms = round.primary_ms.checked_sub(earlier.primary_ms)?;
        let is_catching_up = earlier.behind_ms.min(round.behind_ms) >= CATCHING_UP_MS_MIN;
        let elapsed_ms_max = if is_catching_up { advance_ms } else { (advance_ms * 10).div_ceil(9) };
        Some(earlier.received_ms + elapsed_ms_max)
    });
    let asked_ms = round.received_ms.saturating_sub(round_trip.as_millis() as u64);
    bounds.fold(round.received_ms, u64::min).max(asked_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_reply_does_not_set_the_time_of_the_primary_back() {
        let round = |primary_ms, received_ms| Provenance { primary_ms, received_ms, ..Provenance::default() };
        let (earlier, round_trip) = ([round(50_000, 1000)], Duration::from_secs(1));
        let read_by = |round: Provenance| read_by_ms(&round, round_trip, earlier.iter());
        assert_eq!(read_by(round(50_900, 2900)), 2000);
        assert_eq!(read_by(round(50_900, 1900)), 1900, "the reply was quick");
        assert_eq!(read_by(round(50_000, 9000)), 8000, "the primary's time has stalled");
        assert_eq!(read_by(round(40_000, 2900)), 2900, "the primary's time has gone back");

        let behind = |round: Provenance| Provenance { behind_ms: 500, ..round };
        let earlier = [behind(earlier[0])];
        assert_eq!(read_by_ms(&behind(round(50_900, 2850)), round_trip, earlier.iter()), 1900);
        assert_eq!(read_by_ms(&round(50_900, 2850), round_trip, earlier.iter()), 2000, "it has caught up");
    }
}
