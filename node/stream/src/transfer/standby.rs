//! A shard's side of standby replication: its role, and the feeds that update it. See ADR 0045.
//!
//! A feed delivers rounds. A round turns the feed's slots into a later state of the primary's, one [`Section`] after
//! another. A section is changed on a staged copy, and published when the round moves past it.

use super::{discard, refused};
use crate::base::SlotSet;
use crate::command::fragment::Fragment;
use crate::command::{
    Arrival, Command, DeliveryCommand, Element, Key, Mode, ShardRole, StandbyStep, Transfer,
};
use crate::keyspace::Databases;
use crate::machine::standby::{Feed, Section, Standby};
use crate::machine::transfers::Slice;
use crate::machine::{Effect, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::values::VERSION_END;
use alloc::{collections::btree_map::Entry, vec::Vec};
use core::mem::take;
use weir_types::SlotRange;

/// Leaves room for as many later changes.
const VERSION_MAX: u64 = VERSION_END / 2;

impl Machine {
    /// The shard's role. It is the default in a cluster that has never had a standby.
    pub fn role(&self) -> ShardRole {
        self.transfers.standby.as_ref().map(|standby| standby.role).unwrap_or_default()
    }

    /// The last complete round for each range of slots since the shard began to follow. A range stays listed when its
    /// slots move to another shard, because they take their data along.
    pub fn arrivals(&self) -> &[(SlotRange, Arrival)] {
        self.transfers.standby.as_ref().map_or(&[], |standby| &standby.arrivals)
    }

    /// The last version given to a key, here or on the primary.
    pub fn last_version(&self) -> u64 {
        self.keyspace.version()
    }

    /// Whether the shard is read-only and `command` could change its data.
    pub(crate) fn refuses_as_read_only(&self, command: &Command) -> bool {
        let mut writes = false;
        if self.is_read_only() {
            command.walk(&mut |element, _| {
                writes |= matches!(element, Element::Command(one) if !one.is_wrapper() && !is_upkeep(one));
            });
        }
        writes
    }

    pub(super) fn standby_step(&mut self, unit: &mut Unit, step: &StandbyStep) -> Result<Reply, Refusal> {
        match step {
            StandbyStep::SetRole(role) => self.set_role(unit, *role),
            StandbyStep::Inherit { role, arrivals } => {
                self.set_role(unit, *role);
                if self.role().epoch == role.epoch {
                    arrivals
                        .iter()
                        .for_each(|(range, arrival)| self.standby_mut().arrive(&[*range], *arrival));
                }
            }
            StandbyStep::Open { epoch, ranges } => return self.open_feed(*epoch, ranges),
            StandbyStep::Apply { feed, sequence, fragments, source, ends_round } => {
                let state = self.transfers.standby.as_ref().and_then(|standby| standby.feeds.get(feed));
                let Feed { ranges, next, .. } = state.ok_or_else(|| refused("the feed has ended"))?;
                if sequence > next {
                    return Err(refused("an earlier part of the feed is missing"));
                }
                if sequence == next {
                    let slots = SlotSet::new(ranges.clone());
                    let applied = self.feed(unit, (*feed, &slots), fragments, *source, *ends_round);
                    applied.inspect_err(|_| self.drop_feeds(unit, &slots)).map_err(refused)?;
                }
            }
        }
        Ok(Reply::Ok)
    }

    /// Ends the feeds that have any of `slots`, and discards what is staged for those slots.
    pub(super) fn drop_feeds(&mut self, unit: &mut Unit, slots: &SlotSet) {
        if self.transfers.standby.is_some() {
            let standby = self.standby_mut();
            standby.end_feeds(slots);
            standby.staging.retain(|section, _| !slots.contains(section.slot));
            discard(unit, Slice(self.transfers_mut().staged.0.cut(slots)));
        }
    }

    fn standby_mut(&mut self) -> &mut Standby {
        let transfers = self.transfers_mut();
        transfers.standby.get_or_insert_default()
    }

    fn set_role(&mut self, unit: &mut Unit, role: ShardRole) {
        if role.epoch > self.role().epoch {
            self.drop_feeds(unit, &SlotSet::all());
            let standby = self.standby_mut();
            (standby.role, standby.arrivals) = (role, Vec::new());
            self.raise_version(role.version_min);
            // Blocked clients that would write now get an error.
            unit.effect(Effect::WakeAll);
        }
    }

    fn raise_version(&mut self, version: u64) {
        let version = self.keyspace.version().max(version.min(VERSION_MAX));
        self.keyspace.set_version(version);
    }

    fn open_feed(&mut self, epoch: u64, ranges: &[SlotRange]) -> Result<Reply, Refusal> {
        let (slots, role) = (SlotSet::new(ranges.to_vec()), self.role());
        if (role.epoch, role.mode) != (epoch, Mode::Following) {
            return Err(refused("the shard's role has changed"));
        } else if !self.owned.covers(&slots) {
            return Err(refused("the shard does not own the slots"));
        }
        let standby = self.standby_mut();
        standby.end_feeds(&slots);
        standby.opened += 1;
        standby.feeds.insert(standby.opened, Feed { ranges: slots.ranges().to_vec(), next: 0, last: None });
        Ok(int(standby.opened))
    }

    fn feed(
        &mut self,
        unit: &mut Unit,
        (number, slots): (u64, &SlotSet),
        fragments: &[Fragment],
        source: Arrival,
        ends_round: bool,
    ) -> Result<(), &'static str> {
        let section_of = |fragment: &Fragment| Section::of(fragment.database(), &fragment.key);
        for run in fragments.chunk_by(|a, b| section_of(a) == section_of(b)) {
            let section = section_of(&run[0]);
            if !slots.contains(section.slot) {
                return Err("a key is outside the slots of the feed");
            }
            if let Entry::Vacant(staging) = self.standby_mut().staging.entry(section) {
                staging.insert(Vec::new());
                let served = self.keyspace.clone();
                self.transfers_mut().staged.0.copy_section(&served, section.database, section.slot);
            }
            self.transfers_mut().staged.apply(run)?;
        }
        self.raise_version(source.version);
        let last = fragments.last().map(|last| (section_of(last), Key::copy_from_slice(&last.key)));
        let standby = self.standby_mut();
        let feed = standby.feeds.get_mut(&number).ok_or("the feed has ended")?;
        feed.next += 1;
        feed.last = last.or_else(|| feed.last.take()).filter(|_| !ends_round);
        let current = feed.last.as_ref().map(|(section, _)| *section);
        if ends_round {
            standby.arrive(slots.ranges(), source);
        }
        self.publish(unit, |section| slots.contains(section.slot) && (ends_round || Some(section) < current));
        Ok(())
    }

    /// Serves the staged sections that are `complete`.
    fn publish(&mut self, unit: &mut Unit, complete: impl Fn(Section) -> bool) {
        let staging = &mut self.standby_mut().staging;
        let sections: Vec<_> = staging.keys().copied().filter(|section| complete(*section)).collect();
        if sections.is_empty() {
            return;
        }
        staging.retain(|section, _| !complete(*section));
        let (mut staged, mut replaced) = (take(&mut self.transfers_mut().staged), Databases::default());
        for Section { database, slot } in sections {
            replaced.copy_section(&self.keyspace, database, slot);
            self.keyspace.copy_section(&staged.0, database, slot);
            staged.0.copy_section(&Databases::default(), database, slot);
        }
        self.transfers_mut().staged = staged;
        discard(unit, Slice(replaced));
        unit.effect(Effect::WakeAll);
    }
}

impl Standby {
    fn end_feeds(&mut self, slots: &SlotSet) {
        self.feeds.retain(|_, feed| {
            let ends = slots.overlaps(&SlotSet::new(feed.ranges.clone()));
            if let Some((section, key)) = feed.last.take_if(|_| ends) {
                self.staging.entry(section).or_default().push(key);
            }
            !ends
        });
    }

    fn arrive(&mut self, ranges: &[SlotRange], arrival: Arrival) {
        let slots = SlotSet::new(ranges.to_vec());
        for (range, earlier) in take(&mut self.arrivals) {
            let left = SlotSet::new([range].into()).without(&slots);
            self.arrivals.extend(left.ranges().iter().map(|range| (*range, earlier)));
        }
        self.arrivals.extend(ranges.iter().map(|range| (*range, arrival)));
    }
}

/// Whether a read-only shard applies the command. None of these changes a served key, except a feed.
fn is_upkeep(command: &Command) -> bool {
    match command {
        Command::Transfer(transfer) => {
            !matches!(transfer, Transfer::Load { .. } | Transfer::Flush | Transfer::FlushAll)
        }
        Command::Delivery(command) => {
            matches!(**command, DeliveryCommand::CorrectRules | DeliveryCommand::SwitchRules(_))
        }
        // Nothing is due on a read-only shard.
        Command::ExpireDue { .. } => true,
        Command::SetOwnedSlots { .. } | Command::Configure(_) | Command::Receipts(_) => true,
        _ => false,
    }
}
