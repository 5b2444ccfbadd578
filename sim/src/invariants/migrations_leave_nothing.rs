//! Once the migrations have ended, each shard serves the slots that the cluster map gives it, and holds no others.

use weir_stream::{Machine, SlotRange};

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "migrations_leave_nothing";

pub(crate) fn check(machine: &Machine, slots: &[SlotRange]) -> Result<(), Evidence> {
    if machine.owned_ranges() != slots {
        return Err(evidence!("serves the slots [{}] instead of {slots:?}", machine.owned_slots()));
    }
    if let Some(offered) = machine.offered() {
        return Err(evidence!("has not closed {offered:?}"));
    }
    machine.staging().first().map_or(Ok(()), |attempt| Err(evidence!("still stages {attempt:?}")))
}

#[cfg(test)]
mod tests {
    use weir_stream::{
        Command, Stamp,
        transfer::{Attempt, SlotSet, Transfer},
    };

    use super::*;

    #[test]
    fn missing_slots_and_leftover_staging_are_seen() {
        let mut machine = Machine::new();
        assert!(check(&machine, &[]).is_ok());
        assert!(check(&machine, SlotSet::all().ranges()).is_err());
        let stage =
            Transfer::Stage { attempt: Attempt { source: 0, number: 1 }, sequence: 0, fragments: Vec::new() };
        machine.apply(Stamp { now_ms: 1 }, &Command::Transfer(stage), false);
        assert!(check(&machine, &[]).is_err());
    }
}
