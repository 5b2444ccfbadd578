//! How a command can affect the clients that are blocked on its keys, judged from the command alone.
//!
//! A leader uses this to order its proposals. It never affects what apply does.

use super::Element;
use crate::command::{Command, Key};
use weir_types::Database;

/// What a command adds to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Added {
    /// Stream entries.
    Entries,
    /// Pending entries that any consumer may claim.
    Released,
    /// List elements.
    Elements,
    /// Sorted set members.
    Members,
}

/// The effect of a command on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impact {
    /// It adds to the key.
    Adds {
        /// The type of the additions.
        kind: Added,
        /// At most this many.
        count: u64,
        /// Whether exactly `count` are added, provided that the key does not have another type.
        certain: bool,
    },
    /// It replaces the key's value, which may make any data available or remove it.
    Replaces,
    /// It may remove what a blocked client would get.
    Takes,
}

/// Receives an impact with its database and key. `None` stands for any key of any database.
pub type ImpactVisitor<'v> = dyn FnMut(Option<(Database, &Key)>, Impact) + 'v;

impl Command {
    /// Visits its impacts in order, including those of the commands within it.
    pub fn visit_impacts(&self, visit: &mut ImpactVisitor<'_>) {
        self.walk(&mut |element, context| match element {
            Element::Command(command) => command.own_impacts(context, visit),
            Element::Query(_) | Element::Answer(_) => {}
        });
    }
}
