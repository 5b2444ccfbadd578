//! The switch between sets of rules: its bytes, and what carries it.

use crate::support::{Shard, through_a_snapshot};
use weir_stream::transfer::{Mode, ShardRole, StandbyStep, Transfer};
use weir_stream::{Batch, Command, Rules, Stamp};

fn encoded(command: Command) -> Vec<u8> {
    Batch { stamp: Stamp { now_ms: 5 }, commands: vec![command] }.encode()
}

#[test]
fn a_switch_is_readable_exactly_from_the_level_of_its_rules() {
    for (level, command, bytes) in [
        (7, Command::switch_rules(Rules::at_level(7)), &[15, 5, 1, 52, 6][..]),
        (8, Command::switch_rules(Rules::at_level(8)), &[17, 5, 1, 52, 16, 2]),
        (8, Command::Transfer(Transfer::InheritRules(Rules::Level8)), &[18, 5, 1, 40, 13, 2]),
        (10, Command::switch_rules(Rules::at_level(10)), &[21, 5, 1, 52, 16, 4]),
    ] {
        assert_eq!(encoded(command), bytes);
        assert!(Batch::is_readable_at(bytes, level) && !Batch::is_readable_at(bytes, level - 1));
    }
}

#[test]
fn a_snapshot_records_the_rules_in_its_version() {
    let mut shard = Shard::new();
    for (rules, version) in [
        (Rules::Original, 6),
        (Rules::Corrected, 11),
        (Rules::Level8, 12),
        (Rules::Level9, 13),
        (Rules::Level10, 14),
    ] {
        shard.run(Command::switch_rules(rules));
        let mut bytes = Vec::new();
        shard.machine.snapshot().next_chunk(usize::MAX, &mut bytes);
        assert_eq!(bytes[b"WEIRSHRD".len()], version);
        assert_eq!(through_a_snapshot(&shard.machine, 7).rules(), rules);
    }
}

#[test]
fn a_destination_inherits_the_rules_and_never_goes_back() {
    let mut shard = Shard::new();
    assert_eq!(shard.step(Transfer::InheritRules(Rules::Level8)), "OK");
    assert_eq!(shard.run(Command::correct_rules()), "OK");
    assert_eq!(shard.machine.rules(), Rules::Level8);
}

#[test]
fn a_standby_keeps_the_rules_of_level_7_until_its_own_switch() {
    let mut shard = Shard::new();
    let role = ShardRole { epoch: 1, mode: Mode::Following, ..ShardRole::default() };
    shard.step(Transfer::Standby(StandbyStep::SetRole(role)));
    assert_eq!(shard.machine.rules(), Rules::Corrected);
    assert_eq!(shard.run(Command::switch_rules(Rules::Level8)), "OK");
    assert_eq!(shard.machine.rules(), Rules::Level8);
}
