//! Adds up the [`Cost`] of a command and of the commands within it.

use super::Element;
use crate::command::fragment::Fragment;
use crate::command::{Command, Cost, LoadStep, ReadyAnswer, StandbyStep, Transfer};

/// The weight of a command apart from its arguments.
pub(super) const FIXED_BYTES: usize = 64;

impl Command {
    /// Its cost, in time proportional to the number of its arguments.
    pub fn cost(&self) -> Cost {
        let mut total = Cost::default();
        self.walk(&mut |element, context| {
            let own = match element {
                Element::Command(command) => command.own_cost(),
                Element::Query(query) => match postcard::serialized_size(query) {
                    Ok(bytes) => Cost::plain(FIXED_BYTES + bytes),
                    Err(error) => unreachable!("a query always encodes: {error}"),
                },
                Element::Answer(
                    ReadyAnswer::Simple(text) | ReadyAnswer::Bulk(text) | ReadyAnswer::Error(text),
                ) => Cost::plain(FIXED_BYTES + text.len()),
            };
            total.weight += own.weight;
            total.growth = total.growth.max(own.growth);
            total.needs_memory |= own.needs_memory;
            if context.replies {
                total.consumes |= own.consumes;
                total.mixes_history |= own.mixes_history;
                total.deliveries += own.deliveries;
            }
        });
        total
    }

    /// Whether this is a single XADD, which stores only its arguments. Much cheaper than [`Command::cost`].
    #[doc(hidden)]
    pub fn is_append(&self) -> bool {
        matches!(self.inner(), Command::Xadd(_))
    }
}

impl Transfer {
    pub(super) fn cost(&self) -> Cost {
        match self {
            Self::Stage { fragments, .. } | Self::Load { step: LoadStep::Stage(fragments), .. } => {
                Cost::new(fragments.iter().map(Fragment::bytes).sum(), !fragments.is_empty())
            }
            Self::Load { step: LoadStep::OpenFor(streams), .. } => Cost::new(streams.as_bytes().len(), false),
            // Changes that only remove data must reach a standby whose disk is full.
            Self::Standby(StandbyStep::Apply { fragments, .. }) => {
                Cost::new(fragments.iter().map(Fragment::bytes).sum(), fragments.iter().any(Fragment::grows))
            }
            Self::Standby(StandbyStep::Stage { fragments, frees_disk, .. }) => {
                let grows = !frees_disk && fragments.iter().any(Fragment::grows);
                Cost::new(fragments.iter().map(Fragment::bytes).sum(), grows)
            }
            Self::Standby(
                StandbyStep::SetRole(_)
                | StandbyStep::Inherit { .. }
                | StandbyStep::Open { .. }
                | StandbyStep::History(_),
            )
            | Self::Load {
                step: LoadStep::Open { .. } | LoadStep::Follow(_) | LoadStep::Merge { .. } | LoadStep::Run(_),
                ..
            }
            | Self::Found
            | Self::Offer { .. }
            | Self::Freeze { .. }
            | Self::Activate { .. }
            | Self::Abort { .. }
            | Self::Thaw { .. }
            | Self::Close { .. }
            | Self::EndLoad { .. }
            | Self::InheritRules(_)
            | Self::Flush
            | Self::FlushAll => Cost::plain(0),
        }
    }
}
