//! Checks and speculative execution, by which the server decides whether, when and how to run a write.
//!
//! They read the state or change a clone of it. Unlike apply, they may therefore depend on a node's configuration.

mod blocked;
mod budget;
mod consumption;
mod empty_polls;
mod index_forecast;
mod index_work;
mod job_records;
mod long_writes;
mod look_ahead;
mod memory_limit;
mod prediction;
mod quotas;
mod trial;

pub use blocked::Ready;
pub(crate) use budget::stream_at;
pub use budget::{Budget, Shortage};
pub use consumption::DeliveryLimits;
pub use index_forecast::IndexForecast;
pub(crate) use look_ahead::Deferral;
pub use look_ahead::{IndexAllowance, IndexShortage};
pub use memory_limit::{Forecast, MemoryLimit};
pub use prediction::Prediction;
pub use quotas::QuotaReview;
pub use trial::{Trial, Tried};
