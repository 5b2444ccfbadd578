//! The reply of XTAKE.

use super::{Entries, Reply, int};
use crate::command::JobReceipt;
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use core::fmt::Write;

/// What XTAKE reports about a job, apart from its fields.
#[derive(Clone)]
pub(crate) struct JobHead {
    pub(crate) receipt: JobReceipt,
    pub(crate) attempt: u64,
    pub(crate) lease_ms: u64,
    pub(crate) error: Option<Bytes>,
}

/// Returns a map for each entry of `list` that has a head. The list must have no cold entries.
pub(super) fn job_maps(mut list: Entries, heads: Vec<Option<JobHead>>) -> Reply {
    list.bytes.share();
    let bulk = |string: &[u8]| {
        Reply::Bulk(list.shared().map_or_else(|| Bytes::copy_from_slice(string), |all| all.slice_ref(string)))
    };
    let mut text = String::new();
    let jobs = list.iter().zip(heads).filter_map(|(entry, head)| {
        let JobHead { receipt, attempt, lease_ms, error } = head?;
        text.clear();
        write!(text, "{receipt}").ok()?;
        let pairs = [
            ("id", Reply::Id(entry.id)),
            ("receipt", Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()))),
            ("attempt", int(attempt)),
            ("lease", int(lease_ms)),
            ("error", error.map_or(Reply::NilBulk, Reply::Bulk)),
            ("fields", Reply::Array(entry.fields?.map(bulk).collect())),
        ];
        Some(Reply::Map(pairs.map(|(name, value)| (Reply::Bulk(name.into()), value)).into()))
    });
    Reply::Array(jobs.collect())
}
