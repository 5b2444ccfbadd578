//! Lists: what the commands of one client cannot show.

use crate::support::*;
use weir_stream::*;

fn list(keys: &str, edit: ListEdit) -> Command {
    Command::EditList { keys: words(keys), edit }
}

fn rpush(key: &str, elements: &str) -> Command {
    list(key, ListEdit::Push { end: End::Right, elements: words(elements), only_if_present: false })
}

#[test]
fn every_command_that_adds_list_elements_wakes_blocked_clients() {
    let mut shard = Shard::new();
    shard.run(rpush("a", "1 2 3"));
    assert_eq!(shard.woken(), ["a"]);
    let ready =
        |shard: &Shard, wanted| shard.machine.ready(shard.now_ms, &key("a"), &Awaited::Elements(wanted));
    assert_eq!([1, 2, 4].map(|wanted| ready(&shard, wanted)), [Ready::For(3), Ready::For(1), Ready::Nothing]);
    assert_eq!(shard.machine.ready(0, &key("a"), &Awaited::Member), Ready::Nothing);

    shard.run(list("a b", ListEdit::Move { from: End::Left, to: End::Left }));
    assert_eq!(shard.woken(), ["b"]);
    shard.run(Command::Copy { from: key("a"), to: key("c"), replace: false });
    assert_eq!(shard.woken(), ["c"]);
    shard.run(Command::Rename { from: key("c"), to: key("d"), only_if_absent: false });
    assert_eq!(shard.woken(), ["d"]);
    let (mut alone, mut value) = (shard.machine.snapshot(), Vec::new());
    while alone.next_chunk(usize::MAX, &mut value) {}
    shard.run(Command::Restore { key: key("e"), value: value.into(), ends: None, replace: false });
    assert_eq!(shard.woken(), ["e"]);
    // Less is nothing new.
    shard.run(list("a", ListEdit::Pop { end: End::Left, count: None }));
    assert_eq!(shard.woken(), [""; 0]);
}

#[test]
fn rotating_a_list_keeps_its_deadline() {
    let mut shard = Shard::new();
    shard.run(rpush("a", "1"));
    shard.run(pexpire("a", 80));
    assert_eq!(shard.run(list("a a", ListEdit::Move { from: End::Left, to: End::Right })), "1");
    let all =
        ListEdit::MoveMany { from: End::Left, to: End::Left, count: 9, exactly: false, one_by_one: true };
    assert_eq!(shard.run(list("a a", all)), "[1]");
    assert_eq!(shard.ask(Query::Ttl { key: key("a"), seconds: false, absolute: false }), "80");
}
