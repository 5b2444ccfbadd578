//! What a client asks, one argument a line: no panic on the way into the state, and a refusal names a reason.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use weir_fuzz::{NOW, SHARD};
use weir_command::late::Late;
use weir_command::{Request, parse_as, table};

/// `ERR what is wrong`: a word in capitals, and a text.
fn names_a_reason(refusal: &str) -> bool {
    refusal.split_once(' ').is_some_and(|(kind, text)| {
        !kind.is_empty() && kind.bytes().all(|byte| byte.is_ascii_uppercase()) && !text.is_empty()
    })
}

fuzz_target!(|bytes: &[u8]| {
    let args: Vec<Bytes> = bytes.split(|byte| *byte == b'\n').map(Bytes::copy_from_slice).collect();
    let row = match table::resolve(&args) {
        Ok(row) => row,
        Err(refused) => return assert!(names_a_reason(&refused.0), "{}", refused.0),
    };
    assert!(row.key_positions(&args).all(|at| at < args.len()), "a key behind the arguments");
    match parse_as(row, &args) {
        Ok(Request::Write(command, _)) => drop(SHARD.clone().apply(NOW, &command, true)),
        Ok(Request::Read(query, _)) => drop(SHARD.query(NOW.now_ms, &query)),
        Ok(Request::Control(_) | Request::Ready(_) | Request::Script(_)) => {}
        Err(refused) => {
            assert!(names_a_reason(&refused.0), "{}", refused.0);
            if let Some(late) = Late::of(row.name, &args, &refused) {
                SHARD.query(NOW.now_ms, &late.query);
            }
        }
    }
});
