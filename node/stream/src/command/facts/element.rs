//! The arguments that [`Command::walk`] passes to its visitor.

use crate::command::{Command, Query, ReadyAnswer};
use weir_types::Database;

/// An element that [`Command::walk`] visits.
#[derive(Debug, Clone, Copy)]
pub enum Element<'a> {
    /// A write, or a wrapper whose contents follow.
    Command(&'a Command),
    /// A read in a transaction.
    Query(&'a Query),
    /// A reply in a transaction that was known beforehand.
    Answer(&'a ReadyAnswer),
}

/// The effect of the wrappers around an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Context {
    /// The selected database.
    pub database: Database,
    /// A condition may keep the element from running.
    pub conditional: bool,
    /// Whether the element's reply goes to a client. It does not in a load, or for the logged writes of a
    /// script.
    pub replies: bool,
}
