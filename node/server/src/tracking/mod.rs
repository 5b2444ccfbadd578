//! Client-side caching: notifies connections when keys that they have read change. See ADR 0043.
//!
//! ```text
//! local replicas' apply ---------> table ---> cache (one per connection) ---> the client
//! other leaders ---> sources ------^
//! ```
//!
//! `sources` also flushes the caches whenever changes may have been missed.

pub(crate) mod cache;
pub(crate) mod sources;
pub(crate) mod table;
