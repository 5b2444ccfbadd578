//! Determines how a standby's copy relates to the primary's state, and keeps the primary's time on the standby.

use super::{assign, refused};
use crate::base::SlotSet;
use crate::command::history::{Check, ClockStart, Epoch, History, HistoryStep, Mark, Point, Provenance};
use crate::command::{Mode, Rule};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply};
use alloc::vec::Vec;
use weir_types::{Database, SlotRange};

/// The most epochs that a shard remembers. Epochs open only while a standby is connected, so a long
/// disconnection does not evict the epoch that the standby knows.
const EPOCHS_MAX: usize = 1024;

/// How the state of a primary's shard relates to one that it sent earlier. Later variants are worse.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// It follows from that state, and keys with equal versions have equal contents.
    Descendant,
    /// It follows from that state, but only comparing contents can show which keys have changed.
    Rearranged,
    /// It lacks writes that the earlier state had.
    RolledBack,
}

impl Point {
    fn covers(self, other: Point) -> bool {
        self.stamp_ms >= other.stamp_ms && self.version >= other.version
    }
}

/// On a primary.
impl Machine {
    /// The current point in the shard's log.
    #[doc(hidden)]
    pub fn point(&self) -> Point {
        Point { stamp_ms: self.last_stamp_ms, version: self.keyspace.version() }
    }

    /// The Raft term of the open epoch, if there is one.
    #[doc(hidden)]
    pub fn epoch_term(&self) -> Option<u64> {
        self.open_epoch().map(|epoch| epoch.term)
    }

    /// Identifies this state. `None` unless an epoch is open.
    pub fn mark(&self) -> Option<Mark> {
        self.open_epoch().map(|epoch| Mark { epoch: epoch.id, point: self.point() })
    }

    /// How this state relates to the one that had `mark`.
    #[doc(hidden)]
    pub fn relation_to(&self, mark: Mark) -> Relation {
        let Some(history) = self.history() else { return Relation::RolledBack };
        let epoch = history.epochs.iter().find(|epoch| epoch.id == mark.epoch);
        let was_swapped = history.swapped_at.values().any(|version| *version > mark.point.version);
        match epoch.filter(|epoch| epoch.end.unwrap_or_else(|| self.point()).covers(mark.point)) {
            None => Relation::RolledBack,
            Some(epoch) if epoch.is_overwritten || was_swapped => Relation::Rearranged,
            Some(_) => Relation::Descendant,
        }
    }

    /// The version at the last SWAPDB of each database that was swapped while the cluster was in a pair.
    #[doc(hidden)]
    pub fn swaps(&self) -> Vec<(Database, u64)> {
        self.history().into_iter().flat_map(|history| history.swapped_at.clone()).collect()
    }

    pub(crate) fn record_swap(&mut self, databases: [Database; 2]) {
        if self.rules.has(Rule::StandbyHistory) && self.transfers.standby.is_some() {
            let version = self.keyspace.version() + 1;
            self.keyspace.set_version(version);
            self.history_mut().swapped_at.extend(databases.map(|database| (database, version)));
        }
    }

    fn open_epoch(&self) -> Option<&Epoch> {
        self.history()?.epochs.last().filter(|epoch| epoch.end.is_none())
    }
}

/// On a standby.
impl Machine {
    /// Returns where the served keys of each range of slots came from. This is kept when the cluster is
    /// paired with the same primary again.
    #[doc(hidden)]
    pub fn provenance(&self) -> &[(SlotRange, Provenance)] {
        self.history().map_or(&[], |history| &history.provenance)
    }

    /// The last verification of each range of slots that has had one.
    #[doc(hidden)]
    pub fn checks(&self) -> &[(SlotRange, Check)] {
        self.history().map_or(&[], |history| &history.checks)
    }

    /// The last start of the clock that the shard has logged.
    #[doc(hidden)]
    pub fn clock_start(&self) -> ClockStart {
        self.history().map(|history| history.clock_start).unwrap_or_default()
    }

    /// Whether the shard's time is the primary's. The timestamps of its own log entries then do not move it.
    #[doc(hidden)]
    pub fn has_primary_time(&self) -> bool {
        !self.provenance().is_empty()
    }

    /// The time of the data when the node's cluster clock shows `clock_ms`. On a standby, that is the primary's time
    /// at the last round, plus what has passed since.
    #[doc(hidden)]
    pub fn time_at(&self, clock_ms: u64) -> u64 {
        let latest = self.provenance().iter().map(|(_, round)| round).max_by_key(|round| round.received_ms);
        let estimate = |round: &Provenance| round.primary_ms + clock_ms.saturating_sub(round.received_ms);
        latest.map_or(clock_ms, estimate).max(self.last_stamp_ms)
    }

    /// The latest time that the node's own cluster clock is known to have reached.
    #[doc(hidden)]
    pub fn clock_floor_ms(&self) -> u64 {
        self.provenance().iter().map(|(_, round)| round.received_ms).max().unwrap_or(self.last_stamp_ms)
    }

    /// The [log time](ClockStart::log_time_ms) that this state is known to have reached.
    #[doc(hidden)]
    pub fn last_log_ms(&self) -> u64 {
        self.clock_start().log_time_ms(self.clock_floor_ms())
    }

    /// Records a round that has just been published.
    pub(super) fn record_round(&mut self, slots: &SlotSet, round: Provenance) {
        self.set_provenance(slots, slots.ranges().iter().map(|range| (*range, round)).collect());
        // The first round after a difference was found repairs it, so clear the flag.
        let differing: Vec<_> = self.checks().iter().copied().filter(|(_, check)| check.differs).collect();
        for (range, check) in differing {
            let both = slots.intersection(&SlotSet::new([range].into()));
            assign(&mut self.history_mut().checks, &both, Some(Check { differs: false, ..check }));
        }
    }

    fn set_provenance(&mut self, slots: &SlotSet, rounds: Vec<(SlotRange, Provenance)>) {
        if let Some(primary_ms) = rounds.iter().map(|(_, round)| round.primary_ms).max() {
            let before_ms = if self.has_primary_time() { self.last_stamp_ms } else { 0 };
            self.last_stamp_ms = before_ms.max(primary_ms);
        }
        let provenance = &mut self.history_mut().provenance;
        assign(provenance, slots, None);
        provenance.extend(rounds);
    }
}

impl Machine {
    /// What the destination of a migration of `ranges` has to inherit. Take it after the slots are frozen.
    #[doc(hidden)]
    pub fn history_of(&self, ranges: &[SlotRange]) -> Option<HistoryStep> {
        let mut history = self.history().filter(|history| **history != History::default())?.clone();
        let others = SlotSet::all().without(&SlotSet::new(ranges.to_vec()));
        assign(&mut history.provenance, &others, None);
        assign(&mut history.checks, &others, None);
        history.epochs.iter_mut().for_each(|epoch| epoch.end = epoch.end.or_else(|| Some(self.point())));
        Some(HistoryStep::Inherit { ranges: ranges.to_vec(), history })
    }

    pub(super) fn history_step(&mut self, step: &HistoryStep) -> Result<Reply, Refusal> {
        match *step {
            HistoryStep::BeginEpoch { id, term } => {
                if self.open_epoch().is_none() && self.role().mode != Mode::Following {
                    self.history_mut().add_epoch(Epoch { id, term, end: None, is_overwritten: false });
                }
            }
            HistoryStep::EndEpoch { term, end } => {
                if self.epoch_term().is_some_and(|open| open < term) {
                    self.history_mut().end_epoch(end);
                }
            }
            HistoryStep::Checked { feed, check } => {
                let slots = self.slots_of_feed(feed)?;
                assign(&mut self.history_mut().checks, &slots, Some(check));
                if check.differs {
                    self.standby_mut().end_feeds(&slots);
                }
            }
            HistoryStep::StartClock(start) => {
                if start.epoch > self.clock_start().epoch {
                    self.last_stamp_ms = start.time_ms;
                    let history = self.history_mut();
                    (history.clock_start, history.provenance) = (start, Vec::new());
                }
            }
            HistoryStep::Inherit { ref ranges, ref history } => self.inherit_history(ranges, history)?,
        }
        Ok(Reply::Ok)
    }

    /// Updates the history for a change of role. Call it before the shard takes a role with `mode`.
    pub(super) fn prepare_history_for(&mut self, mode: Mode) {
        let end = self.point();
        let history = self.history_mut();
        if mode == Mode::Following {
            history.end_epoch(end);
            history.epochs.iter_mut().for_each(|epoch| epoch.is_overwritten = true);
            history.swapped_at.clear();
        } else {
            (history.provenance, history.checks) = (Vec::new(), Vec::new());
        }
    }

    fn inherit_history(&mut self, ranges: &[SlotRange], theirs: &History) -> Result<(), Refusal> {
        // Refuse until this shard has logged the promotion. Otherwise its leader could give the slots
        // timestamps from its clock as it was before the promotion.
        if theirs.clock_start.epoch > self.clock_start().epoch {
            return Err(refused("the shard has not logged the cluster's promotion yet"));
        }
        let slots = SlotSet::new(ranges.to_vec());
        if self.role().mode == Mode::Following {
            self.set_provenance(&slots, theirs.provenance.clone());
            let checks = &mut self.history_mut().checks;
            assign(checks, &slots, None);
            checks.extend(&theirs.checks);
        }
        let history = self.history_mut();
        for (database, version) in &theirs.swapped_at {
            let own = history.swapped_at.entry(*database).or_default();
            *own = (*own).max(*version);
        }
        theirs.epochs.iter().for_each(|epoch| history.add_epoch(*epoch));
        Ok(())
    }

    fn history(&self) -> Option<&History> {
        self.transfers.standby.as_ref().map(|standby| &standby.history)
    }

    fn history_mut(&mut self) -> &mut History {
        &mut self.standby_mut().history
    }
}

impl History {
    /// Adds an epoch. Epochs stay sorted by their ends, with the open one last. If the epoch is already
    /// known, the later of the two ends is kept.
    fn add_epoch(&mut self, epoch: Epoch) {
        let order = |epoch: &Epoch| epoch.end.map_or((u64::MAX, 0), |end| (end.stamp_ms, end.version));
        match self.epochs.iter_mut().find(|known| known.id == epoch.id) {
            Some(known) => {
                known.end = if order(known) < order(&epoch) { epoch.end } else { known.end };
                known.is_overwritten |= epoch.is_overwritten;
            }
            None => self.epochs.push(epoch),
        }
        self.epochs.sort_by_key(order);
        self.epochs.drain(..self.epochs.len().saturating_sub(EPOCHS_MAX));
    }

    fn end_epoch(&mut self, end: Point) {
        if let Some(open) = self.epochs.last_mut() {
            open.end = open.end.or(Some(end));
        }
    }
}
