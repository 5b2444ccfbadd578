//! Sets or removes the policy of a group.

use super::flow::{changed_limits, changed_selection};
use crate::command::{FILTER_PATTERNS_MAX, Filter, Format, Key, Policy, PolicyUpdate, Rule};
use crate::keyspace::Garbage;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::stream::released_without_entries;
use crate::write::QueueChange;
use alloc::format;
use bytes::Bytes;
use weir_types::{Database, key_slot};

const OWN_TARGET: &str = "ERR DEADLETTER must name another stream";
const NO_STREAM: &str = "WRONGTYPE the DEADLETTER key is not a stream: delete it, or name another key";
const OTHER_FIELD: &str = "ERR the group has WIDENONLY and filters by another field: add NARROW to replace its filter, or use `weir policy`";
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
        // Set an option of `change` explicitly, because RESET without others would remove the policy.
        if update.format >= Format::Corrections && update.change.reset {
            update.change.max_pending.get_or_insert(0);
        }
        let PolicyUpdate { change, limits, selection, jitter_percent, .. } = &update;
        let (_, before) = self.group(key, group)?;
        let (is_new, limits) = (before.policy().is_none(), changed_limits(before, change, limits)?);
        let mut selection = changed_selection(before, change, selection)?;
        let options = before.options().updated(&update);
        if options.is_widen_only && !is_new && !update.narrows {
            let current = before.flow().and_then(|flow| flow.selection().filter.as_ref());
            selection.filter = widened(current, selection.filter)?;
        }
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
        let rules = self.rules;
        let epoch = self.keyspace.version();
        let has_bookkeeping = rules.has(Rule::SettleAfterPolicyChange);
        self.change_queue(unit, key, |stream, unit| {
            let reconfigured = stream.change_group(group, |entries, group| {
                let reconfigured = group.set_limits((limits, selection), (rules, epoch), unit.now_ms);
                group.change_policy(change, unit.now_ms);
                group.set_options(options);
                if change.reset || jitter_percent.is_some() {
                    group.set_jitter(jitter_percent.unwrap_or(0));
                }
                if has_bookkeeping && is_new && group.policy().is_some() {
                    for id in released_without_entries(entries, group) {
                        group.withdraw_if_gone(entries, id);
                    }
                }
                reconfigured
            });
            let reconfigured = reconfigured.unwrap_or_default();
            unit.discard(Garbage::of_flow(reconfigured.debris));
            match (had_filter, has_filter) {
                (false, true) => stream.expect_filtered(),
                (true, false) => stream.stop_expecting_filtered(),
                _ => {}
            }
            stream.change_group(group, |entries, group| group.admit_open_block(entries, unit.now_ms));
            (
                (),
                if has_bookkeeping {
                    QueueChange::finished(reconfigured.freed)
                } else {
                    QueueChange::NOTHING
                },
            )
        });
        unit.wake(key);
        unit.event(EventClass::Stream, "xgroup-policy", key);
        Ok(Reply::Ok)
    }
}

/// The filter that passes the entries of both. `None` passes all entries.
fn widened(current: Option<&Filter>, given: Option<Filter>) -> Result<Option<Filter>, Refusal> {
    let (Some(mut filter), Some(given)) = (current.cloned(), given) else { return Ok(None) };
    if filter.field != given.field {
        return Err(Refusal::Text(OTHER_FIELD.into()));
    }
    for pattern in given.patterns {
        if !filter.patterns.contains(&pattern) {
            filter.patterns.push(pattern);
        }
    }
    if filter.patterns.len() > FILTER_PATTERNS_MAX {
        let text = format!(
            "ERR the group has WIDENONLY, and its filter would exceed {FILTER_PATTERNS_MAX} patterns: add NARROW to \
             replace it, or use `weir policy`"
        );
        return Err(Refusal::Text(text));
    }
    Ok(Some(filter))
}
