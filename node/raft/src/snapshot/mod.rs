pub(crate) mod codec;
pub(crate) mod file;
pub(crate) mod offload;
