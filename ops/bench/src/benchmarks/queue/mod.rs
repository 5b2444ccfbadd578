//! What the benchmarks of retries, keys and receipts share.

pub(crate) mod client;
pub(crate) mod nodes;
pub(crate) mod rounds;
