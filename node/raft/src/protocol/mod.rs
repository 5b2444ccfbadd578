pub(crate) mod runtime;
pub(crate) mod types;
pub(crate) mod wire;
