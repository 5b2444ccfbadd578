//! Stream settings that can change at run time.
//!
//! They change the outcome of apply, so each command that depends on them carries them through the log. Commands carry
//! nothing while the settings have their defaults.

use crate::delivery::DeliveryCommand;
use crate::idempotence::Idempotence;
use crate::machine::Machine;
use crate::stream::Stream;
use crate::unit::Unit;
use crate::{Command, GroupChange, Refusal, Reply, Settings};
use alloc::boxed::Box;
use alloc::sync::Arc;
use serde::{Deserialize, Serialize};

/// Overrides for one command. The order of fields is part of format level 4.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSettings {
    /// Replaces the shard's block limits.
    pub blocks: Option<Settings>,
    /// `IDMP-DURATION` and `IDMP-MAXSIZE` of a stream that the command creates.
    pub idmp: Option<(u32, u32)>,
}

impl StreamSettings {
    /// Overrides for the values that differ from `shard` and from the built-in deduplication settings.
    pub fn new(blocks: Settings, shard: Settings, idmp: (u32, u32)) -> StreamSettings {
        StreamSettings {
            blocks: (blocks != shard).then_some(blocks),
            idmp: (idmp != Idempotence::DEFAULTS).then_some(idmp),
        }
    }

    /// Whether nothing is overridden.
    pub fn is_empty(&self) -> bool {
        *self == StreamSettings::default()
    }

    /// Adds the overrides to a command that can create, extend or trim a stream. The result needs format level 4.
    pub fn attach(self, command: Command) -> Command {
        let is_affected = match &command {
            Command::Xadd(_) | Command::Xtrim { .. } | Command::WithRefs { .. } => true,
            Command::Xgroup { change, .. } => matches!(change, GroupChange::Create { .. }),
            Command::Delivery(command) => {
                matches!(**command, DeliveryCommand::Schedule { .. } | DeliveryCommand::Reschedule { .. })
            }
            _ => false,
        };
        match is_affected && !self.is_empty() {
            true => Command::WithSettings { settings: self, command: Box::new(command) },
            false => command,
        }
    }
}

impl Command {
    /// The command without its [`StreamSettings`].
    pub fn without_settings(&self) -> &Command {
        if let Command::WithSettings { command, .. } = self { command } else { self }
    }
}

impl Machine {
    pub(crate) fn execute_with_settings(
        &mut self,
        unit: &mut Unit,
        settings: &StreamSettings,
        command: &Command,
    ) -> Result<Reply, Refusal> {
        let own = self.settings;
        (self.settings, unit.idmp) = (settings.blocks.unwrap_or(own), settings.idmp);
        let result = self.execute(unit, command);
        (self.settings, unit.idmp) = (own, None);
        result
    }
}

impl Unit {
    /// An empty stream, for a command that creates one.
    pub(crate) fn new_stream(&self) -> Arc<Stream> {
        let idempotence =
            self.idmp.map(|(duration_s, maxsize)| Arc::new(Idempotence::new(duration_s, maxsize)));
        Arc::new(Stream { idempotence, ..Stream::default() })
    }
}
