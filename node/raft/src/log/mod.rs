pub(crate) mod compactor;
pub(crate) mod progress;
pub(crate) mod store;
