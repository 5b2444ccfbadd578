//! INCRBYFLOAT and INCREX.

use super::expire::deadline;
use crate::base::{Extended, canonical_int};
use crate::command::{Bounded, Increment, IncrementWithin, KeepUntil, Key};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use alloc::{string::ToString, vec};
use bytes::Bytes;

impl Machine {
    pub(super) fn increment_float(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        old: Option<Bytes>,
        by: Extended,
    ) -> Result<Reply, Refusal> {
        let new = float(old.as_ref())?.plus(by);
        if new.is_infinite() {
            return Err(Refusal::increment_to_infinity());
        }
        let text = Bytes::from(new.text());
        self.replace_string(key, text.clone());
        unit.event(EventClass::String, "incrbyfloat", key);
        Ok(Reply::Bulk(text))
    }

    /// INCREX. Returns the new value, and the amount that was added.
    pub(super) fn increment_within(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        old: Option<Bytes>,
        increment: &IncrementWithin,
    ) -> Result<Reply, Refusal> {
        let saturate = increment.saturate;
        let (text, new, added, event) = match increment.by {
            Increment::Int(by) => {
                let old =
                    old.map_or(Some(0), |old| canonical_int(&old)).ok_or_else(Refusal::not_an_integer)?;
                let Some(new) = by.of(i128::from(old) + i128::from(by.by), saturate) else {
                    return Ok(Reply::Array(vec![Reply::Int(old), Reply::Int(0)]));
                };
                let added = new.checked_sub(old).ok_or_else(|| Refusal::applied_increment("overflow"))?;
                (new.to_string(), Reply::Int(new), Reply::Int(added), "incrby")
            }
            Increment::Float(by) => {
                let old = float(old.as_ref())?;
                if old.is_infinite() {
                    return Err(Refusal::infinite_value());
                }
                let new = old.plus(by.by);
                let is_within = !new.is_infinite() && by.lower <= new && new <= by.upper;
                if !is_within && !saturate {
                    return Ok(Reply::Array(vec![Reply::Number(old.text()), Reply::Number("0".to_string())]));
                }
                let new = new.clamp(by.lower, by.upper);
                let added = new.plus(old.negated());
                if added.is_infinite() {
                    return Err(Refusal::applied_increment("be Infinity"));
                }
                (new.text(), Reply::Number(new.text()), Reply::Number(added.text()), "incrbyfloat")
            }
        };
        let has_end = self.keyspace.get(key).is_some_and(|item| item.deadline_ms().is_some());
        let until = increment.until.filter(|_| !(increment.keeps_end && has_end));
        if let Some(KeepUntil::Deadline(when)) = until
            && deadline(when, unit.now_ms)? <= unit.now_ms
        {
            self.delete_key(unit, key);
            return Ok(Reply::Array(vec![new, added]));
        }
        self.replace_string(key, Bytes::from(text));
        unit.event(EventClass::String, event, key);
        if let Some(until) = until {
            self.keep_until(unit, key, until)?;
        }
        Ok(Reply::Array(vec![new, added]))
    }
}

impl Bounded<i64> {
    /// Returns the sum if it is within the bounds or, with `saturate`, the nearest bound.
    fn of(self, sum: i128, saturate: bool) -> Option<i64> {
        let within = sum.clamp(i128::from(self.lower), i128::from(self.upper));
        if within == sum || saturate { i64::try_from(within).ok() } else { None }
    }
}

fn float(text: Option<&Bytes>) -> Result<Extended, Refusal> {
    text.map_or(Some(Extended::ZERO), |text| Extended::parse(text)).ok_or_else(Refusal::not_a_float)
}
