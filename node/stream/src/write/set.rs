//! SET.

use super::expire::deadline;
use crate::command::{Set, SetCondition};
use crate::machine::{EventClass, Machine, Unit};
use crate::read::digest;
use crate::reply::{Refusal, Reply};
use crate::values::{Item, StringView};
use bytes::Bytes;

const DIGEST_DIGITS: usize = 16;

impl SetCondition {
    /// Whether it looks at the old value.
    fn compares(&self) -> bool {
        !matches!(self, SetCondition::Always | SetCondition::IfAbsent | SetCondition::IfPresent)
    }

    /// Whether the condition holds, given whether the key exists and its old string. A digest is validated only if
    /// there is a string to compare it with.
    pub(crate) fn holds(&self, is_there: bool, old: Option<StringView<'_>>) -> Result<bool, Refusal> {
        let equals =
            |value: &Bytes| old.is_some_and(|old| old.len() == value.len() && *old.whole() == value[..]);
        let has_digest = |wanted: &Bytes| match old {
            None => Ok(false),
            Some(_) if wanted.len() != DIGEST_DIGITS => Err(Refusal::bad_digest()),
            Some(old) => Ok(digest(&old.whole()).as_bytes().eq_ignore_ascii_case(wanted)),
        };
        Ok(match self {
            SetCondition::Always => true,
            SetCondition::IfAbsent => !is_there,
            SetCondition::IfPresent => is_there,
            SetCondition::IfEqual(value) => equals(value),
            SetCondition::IfNotEqual(value) => !equals(value),
            SetCondition::IfDigest(wanted) => has_digest(wanted)?,
            SetCondition::IfNotDigest(wanted) => !has_digest(wanted)?,
        })
    }
}

impl Machine {
    pub(crate) fn set(&mut self, unit: &mut Unit, set: &Set) -> Result<Reply, Refusal> {
        let old = self.keyspace.get(&set.key);
        let old_value = old.and_then(Item::string);
        if old.is_some() && old_value.is_none() && (set.get || set.condition.compares()) {
            return Err(Refusal::wrong_type());
        }
        let got = old.filter(|_| set.get).and_then(Item::string_bytes);
        let answer = |done: Reply| if set.get { got.map_or(Reply::NilBulk, Reply::Bulk) } else { done };
        if !set.condition.holds(old.is_some(), old_value)? {
            return Ok(answer(Reply::NilBulk));
        }
        let deadline_ms = match set.expire {
            Some(when) => Some(deadline(when, unit.now_ms)?),
            None if set.keep_ttl => old.and_then(Item::deadline_ms),
            None => None,
        };
        if deadline_ms.is_some_and(|deadline| deadline <= unit.now_ms) {
            self.delete_key(unit, &set.key);
        } else {
            if let Some(old) = self.keyspace.put_string(&set.key, &set.value, deadline_ms) {
                unit.removed(&set.key, old);
            }
            unit.event(EventClass::String, "set", &set.key);
            if set.expire.is_some() {
                unit.event(EventClass::Generic, "expire", &set.key);
            }
        }
        Ok(answer(Reply::Ok))
    }
}
