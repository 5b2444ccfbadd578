//! The reply of XTAKE.

use super::{Entries, Reply, int};
use crate::command::JobReceipt;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use core::fmt::Write;
use weir_types::EntryId;

/// The usual length of a receipt's text.
const RECEIPT_BYTES: usize = 34;

/// What XTAKE reports about a job, apart from its fields.
#[derive(Clone)]
pub(crate) struct JobHead {
    pub(crate) receipt: JobReceipt,
    pub(crate) attempt: u64,
    pub(crate) lease_ms: u64,
    pub(crate) error: Option<Bytes>,
    /// `None` without SUSPECTS.
    pub(crate) is_suspect: Option<bool>,
    /// The limit of a joint retry.
    pub(crate) together: Option<u32>,
    /// The ID of the job's record, and the number of its inputs.
    pub(crate) record: Option<(Bytes, u16)>,
    /// The job's predecessor in its run.
    pub(crate) follows: Option<EntryId>,
    /// Whether the reply is in the order of fences, and not of IDs.
    pub(crate) sorts_by_fence: bool,
}

/// Returns a map for each entry of `list` that has a head. The list must have no cold entries.
pub(super) fn job_maps(mut list: Entries, heads: Vec<Option<JobHead>>) -> Reply {
    list.bytes.share();
    let bulk = |string: &[u8]| {
        Reply::Bulk(list.shared().map_or_else(|| Bytes::copy_from_slice(string), |all| all.slice_ref(string)))
    };
    let mut text = BytesMut::with_capacity(heads.len() * RECEIPT_BYTES);
    let mut jobs = Vec::with_capacity(heads.len());
    jobs.extend(list.iter().zip(heads).filter_map(|(entry, head)| {
        let JobHead {
            receipt,
            attempt,
            lease_ms,
            error,
            is_suspect,
            together,
            record,
            follows,
            sorts_by_fence,
        } = head?;
        write!(text, "{receipt}").ok()?;
        let pairs = [
            ("id", Reply::Id(entry.id)),
            ("receipt", Reply::Bulk(text.split().freeze())),
            ("attempt", int(attempt)),
            ("lease", int(lease_ms)),
            ("error", error.map_or(Reply::NilBulk, Reply::Bulk)),
            ("fields", Reply::Array(entry.fields?.map(bulk).collect())),
        ];
        let pairs =
            pairs.into_iter().chain(is_suspect.map(|is_suspect| ("suspect", Reply::Int(is_suspect.into()))));
        let (job, inputs) = record.unzip();
        let pairs = pairs
            .chain(job.map(|id| ("job", Reply::Bulk(id))))
            .chain(inputs.filter(|count| *count > 0).map(|count| ("after", int(count.into()))))
            .chain(follows.map(|id| ("follows", Reply::Id(id))))
            .chain(together.map(|limit| ("together", int(limit.into()))));
        let job = Reply::Map(pairs.map(|(name, value)| (Reply::Bulk(name.into()), value)).collect());
        Some((if sorts_by_fence { receipt.fence } else { 0 }, job))
    }));
    jobs.sort_by_key(|(fence, _)| *fence);
    Reply::Array(jobs.into_iter().map(|(_, job)| job).collect())
}
