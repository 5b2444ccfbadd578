//! A shard's side of standby replication: its role, and the feeds that update it. See ADR 0045.
//!
//! A feed delivers rounds. A round turns the feed's slots into a later state of the primary's. It is built on a staged
//! copy, and published in one log entry.

use super::{assign, refused};
use crate::base::SlotSet;
use crate::command::fragment::Fragment;
use crate::command::{
    Arrival, Command, DeliveryCommand, Element, Key, Mode, Rule, ShardRole, StandbyStep, Transfer,
};
use crate::machine::standby::{Feed, Standby};
use crate::machine::{Effect, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::values::VERSION_END;
use alloc::vec::Vec;
use weir_types::SlotRange;

/// The highest key version that a shard adopts from another cluster. Half of the range remains for later
/// changes.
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
                    for (range, arrival) in arrivals {
                        assign(
                            &mut self.standby_mut().arrivals,
                            &SlotSet::new([*range].into()),
                            Some(*arrival),
                        );
                    }
                }
            }
            StandbyStep::Open { epoch, ranges } => return self.open_feed(*epoch, ranges),
            StandbyStep::Apply { feed, sequence, fragments, source, ends_round } => {
                if let Some(slots) = self.stage_step(unit, (*feed, *sequence), fragments, *ends_round)? {
                    self.raise_version(source.version);
                    if *ends_round {
                        assign(&mut self.standby_mut().arrivals, &slots, Some(*source));
                    }
                    let current = self.standby_mut().feeds[feed].last.as_ref().map(|(section, _)| *section);
                    self.publish(unit, &slots, |section| *ends_round || Some(section) < current);
                }
            }
            StandbyStep::Stage { .. } | StandbyStep::History(_) if !self.rules.has(Rule::StandbyHistory) => {
                return Err(refused("the shard has not switched to format level 8 yet"));
            }
            StandbyStep::Stage { feed, sequence, fragments, end, .. } => {
                let slots = self.stage_step(unit, (*feed, *sequence), fragments, end.is_some())?;
                if let Some((slots, end)) = slots.zip(end.as_deref()) {
                    self.raise_version(end.arrival.version);
                    assign(&mut self.standby_mut().arrivals, &slots, Some(end.arrival));
                    self.record_round(&slots, end.provenance);
                    self.publish(unit, &slots, |_| true);
                }
            }
            StandbyStep::History(step) => return self.history_step(step),
        }
        Ok(Reply::Ok)
    }

    /// Ends the feeds that have any of `slots`, and discards what is staged for those slots.
    pub(crate) fn drop_feeds(&mut self, unit: &mut Unit, slots: &SlotSet) {
        if self.transfers.standby.is_some() {
            self.standby_mut().end_feeds(slots);
            self.unstage(unit, slots);
        }
    }

    pub(super) fn standby_mut(&mut self) -> &mut Standby {
        let transfers = self.transfers_mut();
        transfers.standby.get_or_insert_default()
    }

    pub(super) fn slots_of_feed(&self, number: u64) -> Result<SlotSet, Refusal> {
        let feed = self.transfers.standby.as_ref().and_then(|standby| standby.feeds.get(&number));
        feed.map(|feed| SlotSet::new(feed.ranges.clone())).ok_or_else(|| refused("the feed has ended"))
    }

    fn set_role(&mut self, unit: &mut Unit, role: ShardRole) {
        if role.epoch > self.role().epoch {
            self.drop_feeds(unit, &SlotSet::all());
            self.prepare_history_for(role.mode);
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

    /// Stages the fragments of a feed's next step. Returns the feed's slots, or `None` if the step is a repeat.
    fn stage_step(
        &mut self,
        unit: &mut Unit,
        (number, sequence): (u64, u64),
        fragments: &[Fragment],
        ends_round: bool,
    ) -> Result<Option<SlotSet>, Refusal> {
        let slots = self.slots_of_feed(number)?;
        let next = self.standby_mut().feeds[&number].next;
        if sequence > next {
            return Err(refused("an earlier part of the feed is missing"));
        } else if sequence < next {
            return Ok(None);
        }
        let staged = self.stage_fragments(&slots, fragments, ends_round);
        staged.inspect_err(|_| self.drop_feeds(unit, &slots)).map_err(|error| refused(error.text()))?;
        let last = fragments.last().map(|last| (last.section(), Key::copy_from_slice(&last.key)));
        if let Some(feed) = self.standby_mut().feeds.get_mut(&number) {
            feed.next += 1;
            feed.last = last.or_else(|| feed.last.take()).filter(|_| !ends_round);
        }
        Ok(Some(slots))
    }
}

impl Standby {
    pub(super) fn end_feeds(&mut self, slots: &SlotSet) {
        self.feeds.retain(|_, feed| {
            let ends = slots.overlaps(&SlotSet::new(feed.ranges.clone()));
            if let Some((section, key)) = feed.last.take_if(|_| ends) {
                self.staging.entry(section).or_default().push(key);
            }
            !ends
        });
    }
}

/// Whether a read-only shard applies the command. Except for the steps of a feed, none of these commands
/// changes a served key.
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
