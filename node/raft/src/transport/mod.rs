pub(crate) mod access;
pub(crate) mod connection;
pub(crate) mod latency;
pub(crate) mod peers;
pub(crate) mod shared_calls;
pub(crate) mod watchdog;
