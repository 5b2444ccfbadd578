//! `weir-sim example`: cluster specifications built into the binary, for use without a checkout.

/// A file of `sim/examples`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Example {
    /// A crash, a total power loss, a lost disk and resharding. `report` runs it when no file is given.
    Tour,
    /// Three zones of one region and every kind of fault, with comments.
    ThreeZones,
    /// Five nodes in three regions: durability modes, WAIT, WAITAOF and replica counts side by side.
    Variants,
    /// Three nodes on one machine whose leaders are killed in turn.
    OneMachine,
    /// A cluster stretched over three regions, compared with a cluster and its standby.
    Standby,
    /// Three nodes lose power at once: which writes WAIT and WAITAOF save.
    Wait,
}

impl Example {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Tour => include_str!("../../examples/tour.toml"),
            Self::ThreeZones => include_str!("../../examples/three-zones.toml"),
            Self::Variants => include_str!("../../examples/variants.toml"),
            Self::OneMachine => include_str!("../../examples/one-machine.toml"),
            Self::Standby => include_str!("../../examples/standby.toml"),
            Self::Wait => include_str!("../../examples/wait.toml"),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;
    use crate::report::spec;

    #[test]
    fn every_example_is_a_valid_specification() {
        for example in Example::value_variants() {
            assert_eq!(spec::read(example.text()).err(), None, "{example:?}");
        }
    }
}
