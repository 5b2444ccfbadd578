//! XSCHEDULE ADD and CANCEL.

use crate::command::{Cadence, ExpireWhen, Key, Repeat, Rule};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::stream::Timers;
use crate::values::Value;
use bytes::Bytes;
use weir_types::EntryId;

const NEVER: &str = "ERR the CRON expression matches no future time: check its day and month";

impl Machine {
    pub(super) fn schedule(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        token: &Bytes,
        when: ExpireWhen,
        fields: &[Bytes],
        replace: bool,
    ) -> Result<Reply, Refusal> {
        if fields.is_empty() || !fields.len().is_multiple_of(2) {
            return Err(Refusal::wrong_arity("xschedule|add"));
        }
        let due_ms = match when {
            ExpireWhen::In(delay_ms) => unit.now_ms.saturating_add_signed(delay_ms).min(i64::MAX as u64),
            ExpireWhen::At(at_ms) => u64::try_from(at_ms).unwrap_or(0),
        };
        match self.keyspace.stream(key)? {
            Some(stream)
                if !replace && stream.timers().is_some_and(|timers| timers.has_fired(token).is_some()) =>
            {
                return Ok(Reply::Int(0));
            }
            Some(stream) if stream.entries.last_id == EntryId::MAX => return Err(Refusal::xadd_exhausted()),
            Some(_) => {}
            None => _ = self.keyspace.put(key, Value::Stream(unit.new_stream()), None),
        }
        self.change_timers(key, |timers| timers.schedule(token, due_ms, fields));
        unit.event(EventClass::Stream, "xschedule-add", key);
        Ok(Reply::Int(1))
    }

    pub(super) fn schedule_series(
        &mut self,
        unit: &mut Unit,
        (key, token): (&Key, &Bytes),
        (repeat, first_ms): (&Repeat, Option<u64>),
        fields: &[Bytes],
        replace: bool,
    ) -> Result<Reply, Refusal> {
        let timers = self.timers_at(key)?;
        let old = timers.and_then(|timers| timers.repeat(token));
        let repeat = repeat.replacing(old);
        // A REPLACE with the same rule keeps the next firing time, so that an application can safely send it
        // at each start.
        let kept_ms = timers
            .filter(|_| old.map(Repeat::cadence) == Some(repeat.cadence()))
            .and_then(|timers| timers.due_ms(token));
        let first_ms = kept_ms.or_else(|| match repeat.cadence() {
            Cadence::Every(ms) => unit.now_ms.checked_add(ms),
            Cadence::Cron(_) => first_ms,
        });
        let at_ms =
            first_ms.and_then(|ms| i64::try_from(ms).ok()).ok_or_else(|| Refusal::Text(NEVER.into()))?;
        let reply = self.schedule(unit, key, token, ExpireWhen::At(at_ms), fields, replace)?;
        if reply == Reply::Int(1) {
            self.change_timers(key, |timers| timers.set_repeat(token, Some(&repeat)));
        }
        Ok(reply)
    }

    pub(super) fn cancel_timer(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        token: &Bytes,
    ) -> Result<Reply, Refusal> {
        let has_fired = self.timers_at(key)?.and_then(|timers| timers.has_fired(token));
        if has_fired != Some(false) {
            // The token of a fired timer is freed too, so that an ADD after a CANCEL always takes effect.
            if has_fired.is_some() && self.rules.has(Rule::CancelFreesFiredToken) {
                self.change_timers(key, |timers| timers.remove(token));
            }
            return Ok(Reply::Int(0));
        }
        self.change_timers(key, |timers| timers.remove(token));
        unit.event(EventClass::Stream, "xschedule-cancel", key);
        Ok(Reply::Int(1))
    }

    /// Changes a stream's timers. This counts as a change of the entries, so that WATCH detects it.
    fn change_timers(&mut self, key: &Key, change: impl FnOnce(&mut Timers)) {
        self.keyspace.change_stream(key, |stream| {
            change(&mut stream.delivery_mut().timers);
            stream.entries.edits = stream.entries.edits.wrapping_add(1);
        });
    }
}
