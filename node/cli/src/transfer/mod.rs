//! Moves keys into and out of a running cluster, with `WEIR LOAD` and `WEIR EXPORT`.
//!
//! Import and restore read their source twice. A [`Check`] compares it with the cluster and changes nothing;
//! [`Comparison::decide`] refuses conflicts; then a [`Loader`] writes. Backup and export read an [`Exporter`].

mod check;
mod exporter;
mod lanes;
mod link;
mod loader;
mod target;
mod throughput;

pub(crate) use check::{Check, Comparison, Defer, Existing};
pub(crate) use exporter::Exporter;
pub(crate) use lanes::{Sink, starts_key, withdraws_key};
pub(crate) use link::address_of;
pub(crate) use loader::{LoadOptions, Loaded, Loader, Name, START_OVER, Write};
pub(crate) use target::Target;
pub(crate) use throughput::Throughput;
pub(crate) use weir_migration::digest::Aspect;
pub(crate) use weir_migration::export::Cut;
