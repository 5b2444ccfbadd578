//! The steps of a slot migration at its source and at its destination.
//!
//! The destination's log decides each attempt: whichever of `Activate` and `Abort` comes first. The source freezes its
//! slots before it asks for activation, and thaws them only after an abort. So at most one shard serves a slot.

use super::{discard, refused};
use crate::base::SlotSet;
use crate::command::fragment::Fragment;
use crate::command::{Attempt, Handover};
use crate::machine::transfers::{Incoming, Outgoing, Slice, Stage};
use crate::machine::{Effect, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use alloc::vec::Vec;
use core::mem::{replace, take};
use weir_types::SlotRange;

/// The destination's final decision on a migration attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The destination serves the slots, since this timestamp in its log.
    Activated(u64),
    /// This attempt will never make the destination serve the slots.
    Aborted,
}

impl Decision {
    /// Reads the reply to `Activate` or `Abort`.
    pub fn from_reply(reply: &Reply) -> Option<Decision> {
        match reply {
            Reply::Int(stamp_ms) => Some(Decision::Activated(stamp_ms.unsigned_abs())),
            Reply::NilBulk => Some(Decision::Aborted),
            _ => None,
        }
    }
}

/// A migration that its source has offered and not closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offered {
    /// Its ID in the cluster map.
    pub migration: u64,
    /// The number of its latest attempt.
    pub attempt: u64,
    /// The slots.
    pub slots: SlotSet,
    /// Whether the source has stopped serving them.
    pub frozen: bool,
}

const SUPERSEDED: &str = "a later attempt has superseded this one";

/// The source.
impl Machine {
    /// The migration from this shard that is in progress.
    pub fn offered(&self) -> Option<Offered> {
        let Outgoing { migration, ranges, frozen, .. } = self.transfers.outgoing.as_ref()?;
        let slots = SlotSet::new(ranges.clone());
        Some(Offered { migration: *migration, attempt: self.transfers.attempts, slots, frozen: *frozen })
    }

    /// Whether slots are moving out of this shard.
    pub fn is_migrating(&self) -> bool {
        self.transfers.outgoing.is_some()
    }

    /// The ID of the last migration from this shard that has ended.
    pub fn last_closed(&self) -> u64 {
        self.transfers.closed
    }

    /// The slots that are frozen, and their keys.
    pub fn frozen(&self) -> Option<(SlotSet, Slice)> {
        self.frozen_offer().map(|outgoing| (SlotSet::new(outgoing.ranges.clone()), outgoing.keys.clone()))
    }

    /// What `Activate` needs to know about the frozen slots.
    pub fn handover(&self) -> Option<Handover> {
        self.frozen_offer().map(|outgoing| self.handover_of(&outgoing.ranges, &outgoing.keys))
    }

    /// What `Activate` needs to know about `keys`, a slice of this state.
    pub fn handover_of(&self, ranges: &[SlotRange], keys: &Slice) -> Handover {
        let (version, stamp_ms) = (self.keyspace.version(), self.last_stamp_ms);
        Handover { ranges: ranges.to_vec(), version, stamp_ms, totals: keys.totals() }
    }

    fn frozen_offer(&self) -> Option<&Outgoing> {
        self.transfers.outgoing.as_ref().filter(|outgoing| outgoing.frozen)
    }

    pub(super) fn offer(&mut self, migration: u64, ranges: &[SlotRange]) -> Result<Reply, Refusal> {
        let slots = SlotSet::new(ranges.to_vec());
        let busy = |outgoing: &Outgoing| outgoing.frozen || outgoing.migration != migration;
        if migration <= self.transfers.closed {
            return Err(refused("the migration has ended"));
        } else if self.transfers.outgoing.as_ref().is_some_and(busy) {
            return Err(refused("an earlier attempt is not resolved"));
        } else if !self.transfers.loads.is_empty() {
            return Err(refused("a restore or import is running"));
        } else if slots.is_empty() || !self.owned.covers(&slots) {
            return Err(refused("the source does not own the slots"));
        }
        let transfers = self.transfers_mut();
        let ranges = slots.ranges().to_vec();
        transfers.outgoing = Some(Outgoing { migration, ranges, frozen: false, keys: Slice::default() });
        transfers.founded = true;
        transfers.attempts += 1;
        Ok(int(transfers.attempts))
    }

    pub(super) fn freeze(&mut self, unit: &mut Unit, attempt: u64) -> Result<Reply, Refusal> {
        let offered = self.offered().filter(|offered| offered.attempt == attempt);
        let Offered { slots, frozen, .. } = offered.ok_or_else(|| refused(SUPERSEDED))?;
        if !frozen {
            self.drop_feeds(unit, &slots);
            let keys = Slice(self.keyspace.cut(&slots));
            self.owned = self.owned.without(&slots);
            if let Some(outgoing) = &mut self.transfers_mut().outgoing {
                (outgoing.frozen, outgoing.keys) = (true, keys);
            }
            unit.effect(Effect::SlotsLeft);
        }
        Ok(Reply::Ok)
    }

    pub(super) fn thaw(&mut self, attempt: u64) -> Result<Reply, Refusal> {
        let offered = self.offered().filter(|offered| offered.attempt == attempt);
        let slots = offered.ok_or_else(|| refused(SUPERSEDED))?.slots;
        if let Some(outgoing) = &mut self.transfers_mut().outgoing {
            outgoing.frozen = false;
            let keys = take(&mut outgoing.keys);
            self.keyspace.adopt(&keys.0);
            self.owned = self.owned.with(&slots);
        }
        Ok(Reply::Ok)
    }

    pub(super) fn close(&mut self, unit: &mut Unit, migration: u64, moved: bool) -> Result<Reply, Refusal> {
        if migration <= self.transfers.closed {
            return Ok(Reply::Ok);
        }
        let fits = |outgoing: &Outgoing| outgoing.migration == migration && outgoing.frozen == moved;
        if !self.transfers.outgoing.as_ref().map_or(!moved, fits) {
            return Err(refused("an attempt is not resolved"));
        }
        let transfers = self.transfers_mut();
        (transfers.closed, transfers.founded) = (migration, true);
        if let Some(outgoing) = transfers.outgoing.take() {
            discard(unit, outgoing.keys);
        }
        Ok(Reply::Ok)
    }
}

/// The destination.
impl Machine {
    /// Whether this shard has activated `attempt`, or has seen a later one of its source.
    pub fn supersedes(&self, attempt: Attempt) -> bool {
        self.transfers.incoming.get(&attempt.source).is_some_and(|incoming| {
            let activated = matches!(incoming.stage, Stage::Activated { .. });
            incoming.attempt > attempt.number || (incoming.attempt == attempt.number && activated)
        })
    }

    /// The attempts that are staging keys in this shard.
    pub fn staging(&self) -> Vec<Attempt> {
        let open =
            self.transfers.incoming.iter().filter(|(_, one)| matches!(one.stage, Stage::Staging { .. }));
        open.map(|(source, one)| Attempt { source: *source, number: one.attempt }).collect()
    }

    pub(super) fn stage(
        &mut self,
        unit: &mut Unit,
        attempt: Attempt,
        sequence: u64,
        fragments: &[Fragment],
    ) -> Result<Reply, Refusal> {
        let incoming = self.incoming(unit, attempt)?;
        let Stage::Staging { next } = incoming.stage else { return Err(refused("the attempt was aborted")) };
        if sequence > next {
            return Err(refused("an earlier part of the attempt is missing"));
        }
        if sequence == next {
            incoming.stage = Stage::Staging { next: next + 1 };
            if let Err(problem) = incoming.keys.apply(fragments) {
                incoming.abort(unit);
                return Err(refused(problem));
            }
        }
        Ok(Reply::Ok)
    }

    pub(super) fn activate(
        &mut self,
        unit: &mut Unit,
        attempt: Attempt,
        sequence: u64,
        handover: &Handover,
    ) -> Result<Reply, Refusal> {
        let slots = SlotSet::new(handover.ranges.clone());
        let (free, stamp_ms) = (!self.owned.overlaps(&slots), self.last_stamp_ms);
        let incoming = self.incoming(unit, attempt)?;
        if incoming.stage == (Stage::Staging { next: sequence })
            && free
            && incoming.keys.totals() == handover.totals
            && incoming.keys.0.slot_totals().all(|(slot, _)| slots.contains(slot))
        {
            incoming.stage = Stage::Activated { stamp_ms };
            let keys = take(&mut incoming.keys);
            self.keyspace.adopt(&keys.0);
            let version = self.keyspace.version().max(handover.version);
            self.keyspace.set_version(version);
            self.owned = self.owned.with(&slots);
        }
        self.abort(unit, attempt)
    }

    pub(super) fn abort(&mut self, unit: &mut Unit, attempt: Attempt) -> Result<Reply, Refusal> {
        let incoming = self.incoming(unit, attempt)?;
        incoming.abort(unit);
        Ok(if let Stage::Activated { stamp_ms } = incoming.stage { int(stamp_ms) } else { Reply::NilBulk })
    }

    /// Keeps a flush from missing keys that are moving between shards. The flush is refused while slots are
    /// frozen for a handover. An incoming copy is aborted, so that it starts again.
    pub(crate) fn before_flush(&mut self, unit: &mut Unit) -> Result<(), Refusal> {
        if let Some(range) = self.frozen_offer().and_then(|outgoing| outgoing.ranges.first()) {
            return Err(Refusal::NotOwned(range.first));
        }
        self.transfers_mut().incoming.values_mut().for_each(|incoming| incoming.abort(unit));
        Ok(())
    }

    /// The state of `attempt`. It replaces that of an earlier attempt, which its source has resolved by now.
    fn incoming(&mut self, unit: &mut Unit, attempt: Attempt) -> Result<&mut Incoming, Refusal> {
        let fresh = || Incoming {
            attempt: attempt.number,
            stage: Stage::Staging { next: 0 },
            keys: Slice::default(),
        };
        let incoming = self.transfers_mut().incoming.entry(attempt.source).or_insert_with(fresh);
        if incoming.attempt > attempt.number {
            return Err(refused(SUPERSEDED));
        }
        if incoming.attempt < attempt.number {
            discard(unit, replace(incoming, fresh()).keys);
        }
        Ok(incoming)
    }
}

impl Incoming {
    fn abort(&mut self, unit: &mut Unit) {
        if let Stage::Staging { .. } = self.stage {
            self.stage = Stage::Aborted;
            discard(unit, take(&mut self.keys));
        }
    }
}
