//! Determines the newest addition to the log format that a command or query needs.
//!
//! A node checks the result against the cluster's format level before it proposes or forwards anything.

use super::Element;
use crate::command::{Command, Format, Op, Query};

impl Command {
    /// Returns the newest addition to the log format that the command, or any command within it, uses.
    pub fn format(&self) -> Format {
        let mut newest = Format::First;
        self.walk(&mut |element, _| match element {
            Element::Command(command) => newest = newest.max(command.own_format()),
            Element::Query(query) => newest = newest.max(query.format()),
            Element::Answer(_) => {}
        });
        newest
    }
}

impl Query {
    /// Returns the newest addition to the log format that the query uses. This matters because queries are
    /// logged inside transactions, and forwarded between nodes.
    pub fn format(&self) -> Format {
        let (mut newest, mut next) = (Format::First, Some(self));
        while let Some(query) = next {
            let (own, inner) = query.own_format();
            (newest, next) = (newest.max(own), inner);
        }
        newest
    }
}

impl Op {
    /// Returns the newest addition to the log format that the element uses.
    pub fn format(&self) -> Format {
        match self {
            Op::Command(command) => command.format(),
            Op::Query(query) => query.format(),
            Op::Answer(_) => Format::First,
        }
    }
}
