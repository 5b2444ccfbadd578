//! Planted bugs: the server's list from `weir-env`, plus two that exist only in the simulator.

use std::sync::LazyLock;

use clap::{ValueEnum, builder::PossibleValue};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use weir_env::planted::{self, Bug as ServerBug};

/// A bug that can be planted in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    Server(ServerBug),
    /// Planted in the simulated disk.
    Boot,
    /// Planted in the simulated clients.
    RetryWithoutDedup,
}

/// A bug was requested that this build does not contain.
#[derive(Debug, thiserror::Error)]
#[error("the bug {} is compiled out of release builds; build or install weir-sim with `--profile ci`", .0.name())]
pub(crate) struct CompiledOut(Bug);

impl Bug {
    /// Planted in the simulated disk instead of the server, so it covers all files and works in release builds.
    pub(crate) const FSYNC: Self = Self::Server(ServerBug::NoSync);

    /// The name on the command line and in plan files.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Server(bug) => bug.name(),
            Self::Boot => "boot",
            Self::RetryWithoutDedup => "retry-without-dedup",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Server(bug) => bug.description(),
            Self::Boot => "Nodes do not detect that the machine lost power",
            Self::RetryWithoutDedup => "A client retries an idempotent XADD without IDMP",
        }
    }

    /// Switches a server bug on for all nodes of this process.
    pub(crate) fn plant(self) {
        planted::plant(self.in_server());
    }

    /// Fails if the bug is compiled out of this build.
    pub(crate) fn check_available(self) -> Result<(), CompiledOut> {
        if self.in_server().is_none() || cfg!(debug_assertions) {
            return Ok(());
        }
        Err(CompiledOut(self))
    }

    fn in_server(self) -> Option<ServerBug> {
        match self {
            Self::FSYNC | Self::Boot | Self::RetryWithoutDedup => None,
            Self::Server(bug) => Some(bug),
        }
    }
}

impl ValueEnum for Bug {
    fn value_variants<'a>() -> &'a [Self] {
        static ALL: LazyLock<Vec<Bug>> = LazyLock::new(|| {
            let server = ServerBug::ALL.into_iter().map(|(_, bug)| Bug::Server(bug));
            server.chain([Bug::Boot, Bug::RetryWithoutDedup]).collect()
        });
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.name()).help(self.description()))
    }
}

impl Serialize for Bug {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Bug {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Self::from_str(&name, false)
            .map_err(|_| D::Error::custom(format!("unknown bug {name:?} (see `weir-sim planted --help`)")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_round_trips_through_json_by_name() {
        for bug in Bug::value_variants() {
            let json = serde_json::to_value(bug).unwrap();
            assert_eq!(json, bug.name());
            assert_eq!(serde_json::from_value::<Bug>(json).unwrap(), *bug);
        }
        assert!(serde_json::from_value::<Bug>("no-such-bug".into()).is_err());
    }
}
