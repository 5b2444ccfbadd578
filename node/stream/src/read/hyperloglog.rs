//! PFCOUNT.

use crate::command::Key;
use crate::machine::Machine;
use crate::reply::Refusal;
use crate::values::hyperloglog::{HyperLogLog, Invalid, Union};
use alloc::collections::BTreeSet;

impl Machine {
    pub(crate) fn cardinality(&self, keys: &[Key]) -> Result<u64, Refusal> {
        if let [key] = keys
            && let Some(count) = self.hyperloglog(key)?.map_or(Some(0), |stored| stored.cached_count())
        {
            return Ok(count);
        }
        Ok(self.union_of(keys)?.estimate())
    }

    pub(crate) fn union_of(&self, keys: &[Key]) -> Result<Union, Refusal> {
        let (mut union, mut seen) = (Union::new(), BTreeSet::new());
        for key in keys.iter().filter(|key| seen.insert(*key)) {
            self.hyperloglog(key)?.iter().for_each(|stored| union.add(stored));
        }
        Ok(union)
    }

    pub(crate) fn hyperloglog(&self, key: &Key) -> Result<Option<HyperLogLog>, Refusal> {
        self.string(key)?.map(|string| HyperLogLog::parse(&string.whole())).transpose().map_err(|invalid| {
            Refusal::Text(match invalid {
                Invalid::Header => "WRONGTYPE Key is not a valid HyperLogLog string value.".into(),
                Invalid::Runs => "INVALIDOBJ Corrupted HLL object detected".into(),
            })
        })
    }
}
