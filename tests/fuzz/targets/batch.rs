//! A log entry, however odd: no panic, and all replicas have the same state, whether they answered a client or not and
//! whether they had the state from the log or from a snapshot.
#![no_main]

use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;
use weir_fuzz::{SHARD, load, save};
use weir_stream::{
    Batch, BitEdit, BitField, BitQuery, Command, Element, Increment, Machine, Query, StringEdit,
};

/// One SETBIT or SETRANGE can make a value of 512 MiB, which takes longer to hash and copy than an input may.
const STATE_BYTES_MAX: u64 = 16 << 20;

static RESTORED: LazyLock<Machine> = LazyLock::new(|| load(&save(&SHARD)).expect("what was saved loads"));

/// Whether a leader could have written it: it restores only what it could read itself, and the parser checks bounds.
fn is_possible(command: &Command) -> bool {
    let mut possible = true;
    command.walk(&mut |element, _| {
        let command = match element {
            Element::Command(command) => command,
            Element::Query(query) => return possible &= is_possible_query(query),
            Element::Answer(_) => return,
        };
        possible &= match command {
            Command::Restore { value, .. } => load(value).is_some_and(|machine| machine.stats().keys == 1),
            Command::EditString { edit: StringEdit::IncrementWithin(increment), .. } => match increment.by {
                Increment::Int(by) => by.lower <= by.upper,
                Increment::Float(by) => by.lower <= by.upper,
            },
            Command::EditBits { edit: BitEdit::Fields(fields), .. } => {
                fields.iter().all(|(field, _)| has_valid_width(field))
            }
            _ => true,
        };
    });
    possible
}

fn is_possible_query(query: &Query) -> bool {
    match query {
        Query::Bits { query: BitQuery::Fields(fields), .. } => fields.iter().all(has_valid_width),
        Query::Draw { query, .. } | Query::InDatabase { query, .. } | Query::WithSlots(query) => {
            is_possible_query(query)
        }
        _ => true,
    }
}

fn has_valid_width(field: &BitField) -> bool {
    (1..=63 + u8::from(field.signed)).contains(&field.width)
}

fuzz_target!(|bytes: &[u8]| {
    let (decoded, shared) = (Batch::decode(bytes), Batch::decode_shared(&bytes.to_vec().into()));
    assert_eq!(decoded.as_ref().map(Batch::encode), shared.as_ref().map(Batch::encode));
    let Ok(batch) = decoded else { return };
    if !batch.commands.iter().all(is_possible) {
        return;
    }
    let (mut leader, mut follower) = (SHARD.clone(), RESTORED.clone());
    for command in &batch.commands {
        leader.apply(batch.stamp, command, true);
        if leader.stats().memory_bytes > STATE_BYTES_MAX {
            return;
        }
        follower.apply(batch.stamp, command, false);
    }
    let hash = leader.state_hash();
    assert_eq!(hash, follower.state_hash(), "two replicas");
    let restored = load(&save(&leader)).expect("what was saved loads");
    assert_eq!(hash, restored.state_hash(), "a third one, from a snapshot");
});
