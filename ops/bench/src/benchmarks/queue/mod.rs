//! What the benchmarks of retries and keys share.

pub(crate) mod client;
pub(crate) mod nodes;
pub(crate) mod rounds;
