//! Compares the index of a stream's groups with the groups.

use super::{GroupFacts, GroupIndex};
use crate::base::{Validity, same, same_rows};
use crate::stream::Stream;

impl Stream {
    pub(crate) fn validate_group_index(&self) -> Validity {
        let mut rebuilt = Stream::default();
        for (name, group) in self.groups.iter() {
            rebuilt.reindex_group(name, GroupFacts::default(), group.facts());
        }
        let empty = GroupIndex::default();
        let [stored, rebuilt] =
            [self, &rebuilt].map(|stream| stream.delivery.as_ref().map_or(&empty, |one| &one.groups));
        for ((name, stored), (_, recounted)) in stored.totals().into_iter().zip(rebuilt.totals()) {
            same(name, stored, recounted)?;
        }
        same_rows("the index of sweeps", stored.sweeps.iter(), rebuilt.sweeps.iter())?;
        same_rows("the index of cursors", stored.cursors.iter(), rebuilt.cursors.iter())?;
        same_rows("the groups with dead letters", stored.letters.iter(), rebuilt.letters.iter())?;
        same_rows("the groups with flow control", stored.flows.iter(), rebuilt.flows.iter())?;
        same_rows("the indexed groups", stored.indexes.iter(), rebuilt.indexes.iter())
    }
}

impl GroupIndex {
    fn totals(&self) -> [(&'static str, u64); 13] {
        [
            ("policies", self.policies),
            ("bounded", self.bounded),
            ("quotas", self.quotas),
            ("pending", self.pending),
            ("waiting", self.waiting),
            ("exhausted", self.exhausted),
            ("flow_bytes", self.flow_bytes),
            ("job_bytes", self.job_bytes),
            ("replayed_bytes", self.replayed_bytes),
            ("with_unknown_keys", self.with_unknown_keys),
            ("flow_quotas", self.flow_quotas),
            ("filters", self.filters),
            ("at_level7", self.at_level7),
        ]
    }
}
