//! Guesses what a command may change if its caller has named no key.

use crate::SLOTS;
use crate::slot::key_slot;
use crate::writes::METADATA;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeSet;
use weir_resp::{Decoder, Limits};

/// The commands that change the users, functions or settings.
const METADATA_CHANGES: [(&str, &str); 7] = [
    ("ACL", "DELUSER"),
    ("ACL", "SETUSER"),
    ("CONFIG", "SET"),
    ("FUNCTION", "DELETE"),
    ("FUNCTION", "FLUSH"),
    ("FUNCTION", "LOAD"),
    ("FUNCTION", "RESTORE"),
];

/// The commands that run a script which may write.
pub(crate) const SCRIPTS: [&str; 3] = ["EVAL", "EVALSHA", "FCALL"];

/// No argument of these commands is a key that they change. They must keep working while a shard is down.
const WITHOUT_KEYS: [&str; 20] = [
    "ACL", "CLIENT", "CLUSTER", "COMMAND", "CONFIG", "ECHO", "FUNCTION", "INFO", "KEYS", "LATENCY", "MEMORY",
    "PING", "PUBLISH", "PUBSUB", "SCAN", "SCRIPT", "SLOWLOG", "WAIT", "WAITAOF", "WEIR",
];

/// The slots to which the commands in `frame` may write, in order, and [`METADATA`]. Any argument may be a key.
pub(crate) fn written_slots(frame: &[u8]) -> Vec<u16> {
    let length = frame.len();
    let limits =
        Limits { bulk_bytes_max: length, args_max: length, frame_bytes_max: length, ..Limits::default() };
    let (mut decoder, mut frame, mut slots) = (Decoder::new(limits), BytesMut::from(frame), BTreeSet::new());
    let mut reaches_all = false;
    while let Ok(Some(words)) = decoder.next(&mut frame) {
        let is = |at: usize, name: &str| {
            words.get(at).is_some_and(|word: &Bytes| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        // A script that declares no keys runs in the slot of the first one that it uses.
        if is(0, "FLUSHALL") || is(0, "FLUSHDB") || SCRIPTS.iter().any(|name| is(0, name)) && is(2, "0") {
            reaches_all = true;
        } else if METADATA_CHANGES.iter().any(|(name, subcommand)| is(0, name) && is(1, subcommand)) {
            slots.insert(METADATA);
        } else if !WITHOUT_KEYS.iter().any(|name| is(0, name)) {
            slots.extend(words.iter().skip(1).map(key_slot));
        }
    }
    if reaches_all { (0..SLOTS).chain(slots.take(&METADATA)).collect() } else { slots.into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Cmd, Unit};

    #[test]
    fn a_command_reaches_the_slots_of_its_arguments_unless_it_is_known() {
        let slots = |command| written_slots(&Cmd::write(command).unit().frame);
        assert_eq!(slots("DEL {a}1 {a}2"), [key_slot("a")]);
        assert_eq!(
            ["flushall async", "FCALL f 0", "FCALL f 1 k"].map(|command| slots(command).len()),
            [16_384, 16_384, 3]
        );
        assert_eq!(slots("acl setuser u on"), [METADATA]);
        assert!(
            slots("CLUSTER NODES").is_empty() && slots("ACL LIST").is_empty() && slots("TIME").is_empty()
        );
        let transaction = Unit::transaction("EXEC", [&Cmd::write("CONFIG SET k v"), &Cmd::write("INCR a")]);
        assert_eq!(written_slots(&transaction.frame), [key_slot("a"), METADATA]);
    }
}
