//! The tables of a replica's state agree with each other: counters and indexes equal a recount, and each unfinished job is
//! in exactly one place.

use weir_stream::Machine;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "tables_agree";

pub(crate) fn check(node: &str, shard: u32, state: &Machine) -> Result<(), Evidence> {
    state.validate().map_err(|problem| evidence!("shard {shard} on {node}: {problem}"))
}

#[cfg(test)]
mod tests {
    use weir_stream::{
        AddId, Command, EntryId, GroupChange, GroupReadId, GroupStart, Rules, Stamp, Xadd, Xreadgroup,
        delivery::{DeliveryCommand, PolicyChange, Xtake},
        transfer::{Change, LoadStep, SlotSet, Transfer},
    };

    use super::*;

    fn machine(commands: impl IntoIterator<Item = Command>) -> Machine {
        let mut machine = Machine::new();
        let owned = Command::SetOwnedSlots { ranges: SlotSet::all().ranges().to_vec() };
        for command in [owned, Command::switch_rules(Rules::NEWEST)].into_iter().chain(commands) {
            machine.apply(Stamp { now_ms: 1000 }, &command, false);
        }
        machine
    }

    #[test]
    fn a_lease_without_a_pending_entry_is_seen() {
        let fields = vec!["f".into(), "v".into()];
        let create =
            GroupChange::Create { at: GroupStart::Id(EntryId::MIN), mkstream: false, entries_read: None };
        let keys = vec![("s".into(), GroupReadId::New)];
        let read = Xreadgroup {
            group: "g".into(),
            consumer: "c".into(),
            count: None,
            noack: false,
            keys,
            woken: false,
        };
        let source = machine([
            Command::Xadd(Xadd { key: "s".into(), no_mkstream: false, trim: None, id: AddId::Auto, fields }),
            Command::Xgroup { key: "s".into(), group: "g".into(), change: create },
            Command::Delivery(Box::new(DeliveryCommand::SetPolicy {
                key: "s".into(),
                group: "g".into(),
                change: PolicyChange { ack_wait_ms: Some(1000), ..PolicyChange::default() },
            })),
            Command::Xtake(Box::new(Xtake { read, token: None, max_size: None })),
        ]);
        assert!(check("n1", 0, &source).is_ok());

        let mut fragments = source.slice(&SlotSet::all()).chunks(usize::MAX).next().unwrap().unwrap();
        fragments[0].changes.retain(|change| !matches!(change, Change::Pending { .. }));
        let steps = [
            LoadStep::Open { pause_expiry: false },
            LoadStep::Stage(fragments),
            LoadStep::Merge { replace: false },
        ];
        let load = (0..)
            .zip(steps)
            .map(|(sequence, step)| Command::Transfer(Transfer::Load { id: 1, sequence, step }));
        let evidence = format!("{:?}", check("n1", 0, &machine(load)).unwrap_err());
        assert!(evidence.contains("shard 0 on n1: stream s: group g: 1000-0 is leased"), "{evidence}");
    }
}
