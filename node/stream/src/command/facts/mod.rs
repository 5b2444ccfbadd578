//! The facts about a command that follow from the command alone.
//!
//! | Module | Fact |
//! |---|---|
//! | `walk` | which commands hold others |
//! | `keys`, `touches` | the keys that it names, and all that it depends on in each database |
//! | `cost` | its weight, how much it can store, and whether its reply may be dropped |
//! | `impact` | its effect on blocked clients |
//! | `parts` | how it is split into several log entries |
//! | `level` | the format level that it needs |
//!
//! Every match here is exhaustive, so a new variant does not compile until all its facts are stated. Code elsewhere
//! uses these facts, or [`Command::walk`](crate::Command::walk), instead of unwrapping commands itself.
#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

/// Matches the commands that only hold other commands.
macro_rules! wrapper {
    () => {
        Command::Exec(_)
            | Command::ExecWatched { .. }
            | Command::Script { .. }
            | Command::Checked { .. }
            | Command::InDatabase { .. }
            | Command::WithRefs { .. }
            | Command::WithSettings { .. }
    };
}

mod cost;
mod impact;
mod keys;
mod level;
mod parts;
mod touches;
mod walk;

pub use cost::{Cost, Growth};
pub use impact::{Added, Impact, ImpactVisitor};
pub use walk::{Context, Element};
