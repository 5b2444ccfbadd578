//! The values of keys. An [`Item`] is a key with its value, deadline and version.
//!
//! Hashes, lists, sets and sorted sets are defined here, and share the [`Collection`] trait. Streams are in `stream`.

pub(crate) mod bits;
mod collection;
mod hash;
pub(crate) mod hyperloglog;
mod item;
mod list;
mod set;
mod sorted_set;
mod stats;
mod string;

pub use stats::Stats;

pub(crate) use collection::{Collection, Typed};
pub(crate) use hash::{END_MS_MAX, Field, Hash};
pub(crate) use item::{Head, Item, VERSION_END, Value};
pub(crate) use list::List;
pub(crate) use set::SetValue;
pub(crate) use sorted_set::{Members, SortedSet};
pub(crate) use string::{StringValue, StringView};
