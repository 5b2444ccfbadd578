//! Sets or removes the policy of a group.

use super::flow::{changed_limits, changed_selection};
use crate::command::{Format, Key, Policy, PolicyUpdate, Rule};
use crate::keyspace::Garbage;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::stream::released_without_entries;
use bytes::Bytes;
use weir_types::{Database, key_slot};

const OWN_TARGET: &str = "ERR DEADLETTER must name another stream";
const NO_STREAM: &str = "WRONGTYPE the DEADLETTER key is not a stream: delete it, or name another key";
/// The error for a dead-letter stream that could not be changed atomically with its source.
pub const DEAD_LETTER_CROSS_SLOT: &str = "CROSSSLOT the dead-letter stream must be in the same slot as its source: use a \
                                          hash tag, such as {jobs}:dead for the stream jobs";

impl Machine {
    /// The policy of a group.
    pub fn policy(&self, database: Database, key: &[u8], group: &[u8]) -> Option<&Policy> {
        self.keyspace.database(database)?.get(key)?.stream()?.groups.get(group)?.policy()
    }

    pub(super) fn set_policy(
        &mut self,
        unit: &mut Unit,
        (key, group): (&Key, &Bytes),
        mut update: PolicyUpdate,
    ) -> Result<Reply, Refusal> {
        if update.format >= Format::Level8 {
            self.require_scheduler()?;
        }
        if update.format >= Format::Corrections {
            self.require_flow_control()?;
            // Set an option of `change` explicitly, because RESET without others would remove the policy.
            if update.change.reset {
                update.change.max_pending.get_or_insert(0);
            }
        }
        let PolicyUpdate { change, limits, selection, jitter_percent, .. } = &update;
        let (_, before) = self.group(key, group)?;
        let (is_new, limits) = (before.policy.is_none(), changed_limits(before, change, limits)?);
        let selection = changed_selection(before, change, selection)?;
        let (had_filter, has_filter) = (before.has_filter(), selection.filter.is_some());
        if let Some(target) = &change.dead_letter {
            if target == key {
                return Err(Refusal::Text(OWN_TARGET.into()));
            }
            if unit.database == Database::ZERO && key_slot(target) != key_slot(key) {
                return Err(Refusal::Text(DEAD_LETTER_CROSS_SLOT.into()));
            }
            self.keyspace.stream(target).map_err(|_| Refusal::Text(NO_STREAM.into()))?;
        }
        let (rules, epoch) = (self.rules, self.keyspace.version());
        let settles = rules.has(Rule::SettleAfterPolicyChange);
        let freed = self.keyspace.change_stream(key, |stream| {
            let done = stream.change_group(group, |entries, group| {
                let done = group.set_limits((limits, selection), (rules, epoch), unit.now_ms);
                group.change_policy(change, unit.now_ms);
                if change.reset || jitter_percent.is_some() {
                    group.set_jitter(jitter_percent.unwrap_or(0));
                }
                if settles && is_new && group.policy.is_some() {
                    for id in released_without_entries(entries, group) {
                        group.drop_if_gone(entries, id);
                    }
                }
                done
            })?;
            unit.discard(Garbage::of_flow(done.debris));
            match (had_filter, has_filter) {
                (false, true) => stream.expect_filtered(),
                (true, false) => stream.stop_expecting_filtered(),
                _ => {}
            }
            stream.change_group(group, |entries, group| group.admit_open_block(entries, unit.now_ms));
            Some(done.freed)
        });
        if settles {
            self.settle_groups(unit, key, &freed.flatten().unwrap_or_default());
        }
        unit.wake(key);
        unit.event(EventClass::Stream, "xgroup-policy", key);
        Ok(Reply::Ok)
    }
}
