//! What a client gives to RESTORE, without the checksum: no panic, and what is taken comes back from DUMP.
#![no_main]

use libfuzzer_sys::fuzz_target;
use weir_fuzz::{NOW, SHARD, dump};
use weir_stream::{Command, Key, Reply, load_dump};

/// Restores a payload and dumps what became of it.
fn through(payload: &[u8]) -> Option<Vec<u8>> {
    let (key, value) = (Key::from_static(b"k"), load_dump(payload).ok()?);
    let mut shard = SHARD.clone();
    let restore = Command::Restore { key: key.clone(), value, ends: None, replace: true };
    assert_eq!(shard.apply(NOW, &restore, true).reply, Reply::Ok);
    let dumped = dump(&shard, &key);
    // These types are hashes whose fields may all have expired.
    assert!(dumped.is_some() || (22..=25).contains(&payload[0]), "it was restored");
    dumped
}

fuzz_target!(|bytes: &[u8]| {
    // A checksum of zero says that there is none.
    let Some(payload) = through(&[bytes, &[0; 8]].concat()) else { return };
    assert_eq!(through(&payload).as_ref(), Some(&payload), "dumped and restored");
});
