pub(crate) mod elector;
pub(crate) mod lease;
pub(crate) mod lost_tail;
