//! The options of XGROUP POLICY for ordering keys, rates, priorities and filters, XGROUP PAUSE and RESUME, and forward steps of
//! the cluster clock.

use crate::command::{
    Filter, Key, Limits, LimitsChange, PolicyChange, Rate, Rule, Selection, SelectionChange,
};
use crate::keyspace::Agenda;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::stream::{Group, shortened};
use crate::write::QueueChange;
use alloc::{format, vec::Vec};
use bytes::Bytes;

/// The most ordering keys of one group that can be paused at once.
const PAUSED_KEYS_MAX: u64 = 100_000;

const NEEDS_ACKWAIT: &str =
    "ERR KEYFIELD needs ACKWAIT, or a dead worker would block its key forever: add one, such as ACKWAIT 30s";
const NEEDS_KEYFIELD: &str =
    "ERR PERKEY, KEYRATE and ONDEAD PAUSE need KEYFIELD: name the field that holds an entry's key";
const NEEDS_PRIORITYFIELD: &str =
    "ERR PRIORITYRATIO needs PRIORITYFIELD: name the field that holds an entry's priority";
const NO_KEYS: &str = "ERR the group has no keys: set KEYFIELD with XGROUP POLICY, or omit KEY";

/// The limits of `group` after an XGROUP POLICY.
pub(super) fn changed_limits(
    group: &Group,
    policy: &PolicyChange,
    change: &LimitsChange,
) -> Result<Limits, Refusal> {
    let base =
        group.flow().filter(|_| !policy.reset).map(|flow| flow.state.limits.clone()).unwrap_or_default();
    let rate = change.rate.unwrap_or(base.rate);
    let Some(field) = change.key_field.as_ref().or(base.key_field.as_ref()).filter(|field| !field.is_empty())
    else {
        let needs_keys = change.per_key.is_some()
            || change.pause_on_dead == Some(true)
            || change.key_rate.is_some_and(|rate| rate != Rate::default());
        return if needs_keys {
            Err(Refusal::Text(NEEDS_KEYFIELD.into()))
        } else {
            Ok(Limits { rate, ..Limits::default() })
        };
    };
    let ack_wait_ms = group.policy().filter(|_| !policy.reset).map_or(0, |policy| policy.ack_wait_ms);
    if policy.ack_wait_ms.unwrap_or(ack_wait_ms) == 0 {
        return Err(Refusal::Text(NEEDS_ACKWAIT.into()));
    }
    Ok(Limits {
        key_field: Some(Bytes::copy_from_slice(field)),
        per_key: change.per_key.unwrap_or(base.per_key).max(1),
        pause_on_dead: change.pause_on_dead.unwrap_or(base.pause_on_dead),
        rate,
        key_rate: change.key_rate.unwrap_or(base.key_rate),
    })
}

/// The priorities and the filter of `group` after an XGROUP POLICY.
pub(super) fn changed_selection(
    group: &Group,
    policy: &PolicyChange,
    change: &SelectionChange,
) -> Result<Selection, Refusal> {
    let base =
        group.flow().filter(|_| !policy.reset).map(|flow| flow.selection().clone()).unwrap_or_default();
    // These are copies, so that the state does not keep the client's buffer alive.
    let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
    let copy_filter = |filter: &Filter| Filter {
        field: copy(&filter.field),
        patterns: filter.patterns.iter().map(copy).collect(),
    };
    let filter =
        change.filter.as_ref().map(copy_filter).or(base.filter).filter(|filter| !filter.patterns.is_empty());
    match change.priority_field.as_ref().map(copy).or(base.priority_field).filter(|field| !field.is_empty()) {
        None if change.priority_ratio.is_some() && change.priority_field.is_none() => {
            Err(Refusal::Text(NEEDS_PRIORITYFIELD.into()))
        }
        None => Ok(Selection { filter, ..Selection::NONE }),
        priority_field => Ok(Selection {
            priority_field,
            priority_ratio: change.priority_ratio.unwrap_or(base.priority_ratio),
            filter,
        }),
    }
}

impl Machine {
    /// Pauses a group until `until_ms`, or only its ordering key `value`. An `until_ms` of 0 resumes it.
    pub(super) fn set_pause(
        &mut self,
        unit: &mut Unit,
        (key, name): (&Key, &Bytes),
        value: Option<&[u8]>,
        until_ms: u64,
    ) -> Result<Reply, Refusal> {
        let (_, group) = self.group(key, name)?;
        let (value, rules) = (value.map(shortened), self.rules);
        if let Some(value) = &value {
            let flow =
                group.flow().filter(|flow| flow.is_keyed()).ok_or_else(|| Refusal::Text(NO_KEYS.into()))?;
            let replaces = rules.has(Rule::ReplacePauseAtLimit) && flow.has_pause(value);
            if until_ms > 0 && flow.pauses() >= PAUSED_KEYS_MAX && !replaces {
                let text = format!(
                    "ERR {PAUSED_KEYS_MAX} keys are paused already: resume some, or pause the whole group"
                );
                return Err(Refusal::Text(text));
            }
        }
        self.change_group(unit, key, name, |_, group, unit| {
            let freed = group.set_pause(value.as_deref(), until_ms, rules, unit.now_ms);
            ((), QueueChange::finished(freed))
        });
        unit.wake(key);
        unit.event(EventClass::Stream, if until_ms > 0 { "xgroup-pause" } else { "xgroup-resume" }, key);
        Ok(Reply::Ok)
    }

    pub(super) fn skip_time(&mut self, unit: &mut Unit, from_ms: u64, to_ms: u64) -> Reply {
        let has_usage = |group: &Group| group.flow().is_some_and(|flow| flow.has_usage());
        let limited = self.streams_on(Agenda::Sweeps).filter(|(.., stream)| {
            stream.flow_groups().any(|(_, group)| has_usage(group)) && !self.awaits_restore(stream)
        });
        for (database, key) in Vec::from_iter(limited.map(|(database, key, _)| (database, key.clone()))) {
            self.with_database(unit, database, |machine, _| {
                machine.keyspace.change_stream(&key, |stream| {
                    stream.change_flows(has_usage, |_, group| {
                        group.change_flow(|flow| flow.skip_time(from_ms, to_ms))
                    })
                });
            });
        }
        Reply::Ok
    }
}
