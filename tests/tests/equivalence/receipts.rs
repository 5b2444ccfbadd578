//! Receipts depend on the clock, so the data files write `$receipt` for the last one in an earlier reply.

use weir_harness::connection::show;
use weir_resp::Value;
use weir_stream::delivery::JobReceipt;

pub(crate) const PLACEHOLDER: &str = "$receipt";

pub(crate) fn parse(value: &Value) -> Option<JobReceipt> {
    JobReceipt::parse(value.bytes()?)
}

pub(crate) fn last_in(replies: &[Value]) -> Option<String> {
    replies.iter().rev().find_map(|reply| match reply {
        Value::Array(inner) => last_in(inner),
        _ => parse(reply).map(|_| show(reply)),
    })
}
