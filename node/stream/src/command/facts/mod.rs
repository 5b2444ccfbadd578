//! The facts about a command that follow from the command alone.
//!
//! `writes.rs` and `queries.rs` state the facts of each variant. The other modules define the facts, and combine them
//! for nested commands:
//!
//! | Module | Fact |
//! |---|---|
//! | `walk`, `element` | which commands hold others |
//! | `touches` | all that it depends on in each database |
//! | `cost` | its weight, how much it can store, and whether its reply may be dropped |
//! | `impact` | its effect on blocked clients |
//! | `parts` | how it is split into several log entries |
//! | `commits` | whether it finishes jobs |
//! | `level` | the format level that it needs |
//!
//! Every match here is exhaustive, so a new variant does not compile until all its facts are stated. Code elsewhere
//! uses these facts, or [`Command::walk`](crate::Command::walk), instead of unwrapping commands itself.
#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

mod commits;
mod cost;
mod element;
mod impact;
mod level;
mod parts;
mod queries;
mod touches;
mod walk;
mod writes;

pub use element::{Context, Element};
pub use impact::{Added, Impact, ImpactVisitor};

pub(crate) use writes::{database_wide, divisible, simple};
