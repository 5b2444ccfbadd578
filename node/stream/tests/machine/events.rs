//! Keyspace notifications. `tests/compat/differential --events` compares them with those of Redis.

use crate::support::*;
use weir_stream::*;

fn events(machine: &mut Machine, now_ms: u64, command: &Command) -> Vec<String> {
    let outcome = machine.apply_telling(Stamp { now_ms }, command, false, true);
    let told = outcome.effects.into_iter().filter_map(|effect| match effect {
        Effect::Event(event) => Some(format!("{} {:?}", event.name, event.key)),
        _ => None,
    });
    told.collect()
}

#[test]
fn events_come_in_order_and_change_nothing() {
    let (mut told, mut quiet) = (Shard::new().machine, Shard::new().machine);
    let members = |names: &[&str]| names.iter().map(|name| key(name)).collect::<Vec<_>>();
    let pairs = vec![(key("f"), key("v"))];
    let script = [
        (5, set("a", "1"), vec!["new b\"a\"", "set b\"a\""]),
        (5, pexpire("a", 10), vec!["expire b\"a\""]),
        (
            9,
            Command::Rename { from: key("a"), to: key("b"), only_if_absent: false },
            vec!["new b\"b\"", "rename_from b\"a\"", "rename_to b\"b\""],
        ),
        (15, set("b", "1"), vec!["expired b\"b\"", "new b\"b\"", "set b\"b\""]),
        (
            15,
            Command::EditHash { key: key("h"), edit: HashEdit::Set { pairs, says_ok: true } },
            vec!["new b\"h\"", "hset b\"h\""],
        ),
        (
            15,
            Command::EditSet { keys: members(&["s"]), edit: SetEdit::Add { members: members(&["m"]) } },
            vec!["new b\"s\"", "sadd b\"s\""],
        ),
        (
            15,
            Command::EditSet { keys: members(&["s"]), edit: SetEdit::Add { members: members(&["m"]) } },
            vec![],
        ),
        (
            15,
            Command::EditSet { keys: members(&["b"]), edit: SetEdit::Add { members: members(&["m"]) } },
            vec![],
        ),
        (15, set("b", "2"), vec!["overwritten b\"b\"", "set b\"b\""]),
        (
            15,
            Command::Copy { from: key("b"), to: key("h"), replace: true },
            vec!["new b\"h\"", "copy_to b\"h\"", "overwritten b\"h\"", "type_changed b\"h\""],
        ),
        (
            15,
            Command::Exec(vec![Op::Command(set("s", "1")), Op::Command(set("t", "1"))]),
            vec!["overwritten b\"s\"", "type_changed b\"s\"", "set b\"s\"", "new b\"t\"", "set b\"t\""],
        ),
        (15, Command::Del { keys: members(&["b", "none", "h"]) }, vec!["del b\"b\"", "del b\"h\""]),
    ];
    let start = told.last_stamp_ms();
    for (after_ms, command, wanted) in script {
        assert_eq!(events(&mut told, start + after_ms, &command), wanted, "{command:?}");
        let outcome = quiet.apply(Stamp { now_ms: start + after_ms }, &command, false);
        assert!(!outcome.effects.iter().any(|effect| matches!(effect, Effect::Event(_))));
    }
    assert_eq!(told.state_hash(), quiet.state_hash());
}
