//! The bit commands, compared with a model that works on single bits.

use crate::support::*;
use bytes::Bytes;
use proptest::prelude::*;
use weir_stream::transfer::Transfer;
use weir_stream::*;

fn edit(keys: &str, edit: BitEdit) -> Command {
    Command::EditBits { keys: words(keys), edit }
}

fn setbit(offset: u32, bit: bool) -> Command {
    edit("k", BitEdit::Set { offset, bit })
}

fn read(query: BitQuery) -> Query {
    Query::Bits { key: key("k"), query }
}

fn store(shard: &mut Shard, name: &str, value: &[u8]) {
    shard.run(Command::SetMany { pairs: vec![(key(name), value.to_vec().into())], only_if_absent: false });
}

fn value(machine: &Machine, name: &str) -> Bytes {
    match machine.query_as_logged(0, &Query::Get { key: key(name) }) {
        Reply::Bulk(value) => value,
        _ => Bytes::new(),
    }
}

fn bit_at(string: &[u8], at: usize) -> bool {
    string.get(at / 8).is_some_and(|byte| byte & (0x80 >> (at % 8)) != 0)
}

fn any_string() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![Just(0u8), Just(0xff)]
        .prop_flat_map(|usual| prop::collection::vec(prop_oneof![6 => Just(usual), 1 => any::<u8>()], 1..30))
}

proptest! {
    #[test]
    fn counts_and_positions_match_the_model(string in any_string(), start in 0..250usize, end in 0..250usize, bit: bool) {
        let mut shard = Shard::new();
        store(&mut shard, "k", &string);
        let range = BitRange { start: start as i64, end: Some(end as i64), in_bits: true };
        let covered = || start..(end + 1).min(string.len() * 8);
        let count = covered().filter(|at| bit_at(&string, *at)).count();
        prop_assert_eq!(shard.ask(read(BitQuery::Count(range))), count.to_string());
        let first = covered().find(|at| bit_at(&string, *at) == bit).map_or(-1, |at| at as i64);
        prop_assert_eq!(shard.ask(read(BitQuery::Position { bit, range })), first.to_string());
    }

    #[test]
    fn combinations_match_the_model(
        strings in prop::collection::vec(any_string(), 2),
        sources in prop::collection::vec(0..3usize, 2..9),
    ) {
        use BitOperation::{And, AndOr, Diff, Diff1, One, Or, Xor};
        let mut shard = Shard::new();
        strings.iter().enumerate().for_each(|(name, string)| store(&mut shard, &name.to_string(), string));
        let string = |source: &usize| strings.get(*source).map_or(&[][..], Vec::as_slice);
        let len = sources.iter().map(|source| string(source).len()).max().unwrap_or(0);
        let keys = sources.iter().fold("k".to_owned(), |keys, source| format!("{keys} {source}"));
        for operation in [And, Or, Xor, Diff, Diff1, AndOr, One] {
            prop_assert_eq!(shard.run(edit(&keys, BitEdit::Combine(operation))), len.to_string());
            let result = value(&shard.machine, "k");
            for at in 0..len * 8 {
                let first = bit_at(string(&sources[0]), at);
                let set = sources.iter().filter(|source| bit_at(string(source), at)).count();
                let expected = match operation {
                    And => set == sources.len(),
                    Or => set > 0,
                    Xor => set % 2 == 1,
                    Diff => first && set == 1,
                    Diff1 => !first && set > 0,
                    AndOr => first && set > 1,
                    _ => set == 1,
                };
                prop_assert_eq!(bit_at(&result, at), expected, "{:?}, bit {}", operation, at);
            }
        }
    }
}

#[test]
fn fields_wrap_saturate_or_fail_and_leave_their_neighbors_alone() {
    use FieldAction::{Get, Increment, Set};
    use Overflow::{Fail, Saturate, Wrap};
    let cases = [
        (8, false, vec![Set(250, Wrap), Increment(10, Wrap), Increment(-9, Saturate)], "[255 4 0]"),
        (8, false, vec![Set(0, Wrap), Set(-1, Saturate), Increment(1, Fail), Get], "[255 0 nil 255]"),
        (5, true, vec![Increment(16, Wrap), Increment(1, Wrap), Set(99, Saturate), Get], "[15 -16 -16 15]"),
        (1, true, vec![Increment(-1, Fail), Increment(1, Fail)], "[nil 0]"),
        (63, false, vec![Increment(1, Saturate), Increment(1, Wrap)], "[9223372036854775807 0]"),
        (
            64,
            true,
            vec![Increment(i64::MIN, Saturate), Increment(-1, Wrap)],
            "[-9223372036854775808 9223372036854775807]",
        ),
    ];
    for (width, signed, actions, expected) in cases {
        let mut shard = Shard::new();
        store(&mut shard, "k", &[0xff; 10]);
        let fields = actions.iter().map(|action| (BitField { offset: 7, width, signed }, *action));
        assert_eq!(shard.run(edit("k", BitEdit::Fields(fields.collect()))), expected);
        let string = value(&shard.machine, "k");
        assert!((0..7).chain(7 + usize::from(width)..80).all(|at| bit_at(&string, at)), "{actions:?}");
    }
}

#[test]
fn setbit_keeps_the_ttl_and_counts_as_a_change_only_if_it_makes_one() {
    let mut shard = Shard::new();
    assert_eq!(shard.run(setbit(9, true)), "0");
    shard.run(pexpire("k", 5000));
    let before = shard.machine.state_hash();
    assert_eq!(shard.run(setbit(9, true)), "1");
    assert_eq!(shard.machine.state_hash(), before);
    assert_eq!(shard.run(setbit(16, false)), "0");
    assert_eq!(value(&shard.machine, "k"), [0, 0x40, 0][..]);
    assert_eq!(shard.ask(Query::Ttl { key: key("k"), seconds: true, absolute: false }), "5");

    let before = shard.machine.state_hash();
    let past_the_end =
        (BitField { offset: u32::MAX, width: 2, signed: false }, FieldAction::Set(1, Overflow::Wrap));
    assert!(shard.run(edit("k", BitEdit::Fields(vec![past_the_end]))).starts_with("!ERR string exceeds"));
    assert_eq!(shard.machine.state_hash(), before);
    assert!(
        shard.machine.is_long_write(&setbit(u32::MAX, true))
            && !shard.machine.is_long_write(&setbit(99, true))
    );
}

#[test]
fn a_large_bitmap_is_changed_in_place_unless_it_is_shared() {
    let mut shard = Shard::new();
    shard.run(setbit(8 << 20, true));
    let address = value(&shard.machine, "k").as_ptr();
    shard.run(setbit(5, true));
    assert_eq!(value(&shard.machine, "k").as_ptr(), address);
    let snapshot = shard.machine.clone();
    shard.run(setbit(6, true));
    assert_eq!((value(&snapshot, "k")[0], value(&shard.machine, "k")[0]), (4, 6));
}

fn edit_string(edit: StringEdit) -> Command {
    Command::EditString { key: key("k"), edit }
}

#[test]
fn a_script_changes_a_large_string_without_copying_it() {
    let mut shard = Shard::new();
    shard.run(setbit((128 << 20) - 1, true));
    let address = |machine: &Machine| {
        let untouched = Query::GetRange { key: key("k"), start: 1 << 20, end: 1 << 20 };
        let Reply::Bulk(byte) = machine.query_as_logged(0, &untouched) else { panic!("not a string") };
        byte.as_ptr() as usize
    };
    let (before, get) = (address(&shard.machine), Query::Get { key: key("k") });
    let field = (BitField { offset: 4090, width: 16, signed: false }, FieldAction::Set(7, Overflow::Wrap));
    for command in [
        setbit(5, true),
        edit("k", BitEdit::Fields(vec![field])),
        edit_string(StringEdit::SetRange { offset: 12 << 20, value: key("abc") }),
        edit_string(StringEdit::Append(key("abc"))),
    ] {
        let mut trial =
            Trial::new(shard.machine.clone(), shard.now_ms).declining_long_commands().predicting(false);
        trial.write(command);
        assert!(!trial.take_declined());
        trial.take().take_prediction().unwrap().adopt(&mut shard.machine);
        assert_eq!(address(&shard.machine), before);
    }
    assert!(shard.machine.is_long(&get));
    shard.run(setbit(6, true));
    assert!(!shard.machine.is_long(&get), "a write to the unshared string merges its pages");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 30, ..ProptestConfig::default() })]

    #[test]
    fn a_string_is_the_same_whether_or_not_it_was_shared_while_it_changed(
        steps in prop::collection::vec((0..3u8, 0..90_000u32, 1..1200usize, prop::bool::weighted(0.9)), 1..30),
    ) {
        let (mut shared, mut alone) = (Shard::new(), Shard::new());
        store(&mut shared, "k", &vec![1; 70_001]);
        store(&mut alone, "k", &vec![1; 70_001]);
        for (kind, at, len, is_shared) in steps {
            let bytes = Bytes::from(Vec::from_iter((0..len).map(|n| (n % 251) as u8)));
            let command = match kind {
                0 => setbit(at * 8 + 3, true),
                1 => edit_string(StringEdit::SetRange { offset: at.into(), value: bytes }),
                _ => edit_string(StringEdit::Append(bytes)),
            };
            let (clone, hash) = (is_shared.then(|| shared.machine.clone()), shared.machine.state_hash());
            prop_assert_eq!(shared.run(command.clone()), alone.run(command));
            prop_assert!(clone.is_none_or(|clone| clone.state_hash() == hash));
            prop_assert_eq!(shared.machine.state_hash(), alone.machine.state_hash());
            prop_assert_eq!(shared.machine.stats().memory_bytes, alone.machine.stats().memory_bytes);
            prop_assert_eq!(shared.machine.served().digests().ok(), alone.machine.served().digests().ok());
            let start = i64::from(at);
            let range = BitRange { start: start * 8 + 1, end: None, in_bits: true };
            for query in [
                Query::GetRange { key: key("k"), start, end: start + 2000 },
                read(BitQuery::Get { offset: at * 8 + 3 }),
                read(BitQuery::Position { bit: true, range }),
            ] {
                prop_assert_eq!(shared.machine.query_as_logged(0, &query), alone.machine.query_as_logged(0, &query));
            }
            let ones: u32 = value(&alone.machine, "k").iter().map(|byte| byte.count_ones()).sum();
            let all = read(BitQuery::Count(BitRange { start: 0, ..range }));
            prop_assert_eq!(shared.ask(all), ones.to_string());
        }
    }
}

#[test]
fn only_a_batch_with_a_bit_command_gets_the_version_of_level_4() {
    let getbit = || vec![Op::Query(read(BitQuery::Get { offset: 0 }))];
    let script = Command::Script { at_ms: 0, seen: Vec::new(), ops: vec![Op::Command(setbit(1, true))] };
    let transfer = || Command::Transfer(Transfer::Found);
    for (commands, version) in [
        (vec![set("k", "v")], 7),
        (vec![transfer()], 8),
        (vec![set("k", "v"), setbit(1, true)], 9),
        (vec![Command::ExecWatched { watched: Vec::new(), ops: getbit() }], 9),
        (vec![script], 9),
        (vec![Command::ExpireRecords { limit: 1 }], 9),
        (vec![Command::Exec(getbit()), transfer()], 10),
    ] {
        let batch = Batch { stamp: Stamp { now_ms: 1 }, commands };
        let encoded = batch.encode();
        assert_eq!((encoded[0], Batch::moves_data(&encoded)), (version, version % 2 == 0));
        assert_eq!(Batch::decode(&encoded), Ok(batch));
    }
}
