//! The policy options that are stored as rows of their own. `Policy` and `Limits` are stored whole, so they cannot get a
//! field, and each new option goes here. `docs/internals/queue.md` lists the steps.

use crate::command::{JobRow, PolicyUpdate};
use crate::stream::Group;
use alloc::vec::Vec;

/// An option with its default value has no row, so that groups which do not use it stay readable by older releases.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Options {
    /// WIDENONLY: FILTER adds to the group's filter instead of replacing it.
    pub(crate) is_widen_only: bool,
}

impl Options {
    /// The options after an XGROUP POLICY. With `update.change.reset`, those that it does not name return to their defaults.
    pub(crate) fn updated(self, update: &PolicyUpdate) -> Options {
        Options {
            // This one outlasts RESET with other options, because older clients send that with every policy.
            is_widen_only: update.widen_only.unwrap_or(self.is_widen_only),
        }
    }

    /// The fields of XINFO POLICY. Defaults are left out.
    pub(crate) fn fields(self) -> Vec<(&'static str, u64)> {
        let mut fields = Vec::new();
        if self.is_widen_only {
            fields.push(("widenonly", 1));
        }
        fields
    }

    /// The rows that turn `old` into these options.
    pub(super) fn rows_since(self, old: Options) -> Vec<JobRow> {
        let mut rows = Vec::new();
        if self.is_widen_only != old.is_widen_only {
            rows.push(JobRow::WidenOnly(self.is_widen_only));
        }
        rows
    }

    /// Applies a row of [`Options::rows_since`]. Returns `None` if it is malformed or no option.
    pub(super) fn restore(&mut self, row: &JobRow) -> Option<()> {
        match *row {
            JobRow::WidenOnly(is_on) => self.is_widen_only = is_on,
            _ => return None,
        }
        Some(())
    }
}

impl Group {
    pub(crate) fn options(&self) -> Options {
        self.jobs.as_ref().map_or_else(Options::default, |jobs| jobs.options)
    }

    /// Replaces the options. A group without a policy gets the defaults.
    pub(crate) fn set_options(&mut self, options: Options) {
        let options = if self.policy.is_some() { options } else { Options::default() };
        if options != self.options() {
            self.jobs.get_or_insert_default().options = options;
        }
    }
}
