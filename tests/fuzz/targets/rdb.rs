//! An RDB file without its checksum: no panic, a shard accepts whatever is read, and it survives an export.
#![no_main]

use libfuzzer_sys::fuzz_target;
use std::ops::ControlFlow;
use weir_rdb::{Event, Format, Options, Writer};
use weir_stream::transfer::Slice;

fn import(file: &[u8]) -> Option<Slice> {
    let mut fragments = Vec::new();
    // Small limits reach the code that splits and withdraws keys.
    let options = Options { fragment_weight_max: 1000, element_bytes_max: 1 << 16, ..Options::default() };
    let collect = |event| {
        if let Event::Fragment(fragment) = event {
            fragments.push(fragment);
        }
        ControlFlow::Continue(())
    };
    weir_rdb::read(file, &options, collect).ok()?;
    let mut slice = Slice::default();
    slice.apply(&fragments).expect("a shard accepts the fragments");
    Some(slice)
}

fn export(slice: &Slice, version: u16) -> Vec<u8> {
    let (mut file, format) = (Vec::new(), Format::writable(version).expect("a known version"));
    let mut writer = Writer::new(&mut file, format, 0, &std::env::temp_dir()).expect("memory is writable");
    for fragment in slice.chunks(1000).flat_map(Result::unwrap) {
        writer.push(&fragment).expect("the fragments are whole keys");
    }
    writer.finish().expect("memory is writable");
    file
}

fuzz_target!(|bytes: &[u8]| {
    // A checksum of zero says that there is none.
    let Some(slice) = import(&[bytes, &[0; 8]].concat()) else { return };
    let versions = [9, 10, 11, 12, 13, 14, 80];
    let copy = import(&export(&slice, versions[bytes.len() % versions.len()])).expect("the export is readable");
    let (before, after) = (slice.stats(), copy.stats());
    assert_eq!((before.keys, before.entries, before.pending), (after.keys, after.entries, after.pending));
});
