//! Checks and speculative execution, by which the server decides whether, when and how to run a write.
//!
//! They read the state or change a clone of it. Unlike apply, they may therefore depend on a node's configuration.

mod blocked;
mod consumption;
mod empty_polls;
mod index_limit;
mod index_work;
mod long_writes;
mod memory_limit;
mod prediction;
mod trial;

pub use blocked::Ready;
pub use consumption::DeliveryLimits;
pub use index_limit::{IndexAllowance, IndexForecast, IndexLimit, IndexShortage};
pub use memory_limit::{Forecast, MemoryLimit};
pub use prediction::Prediction;
pub use trial::{Trial, Tried};
