//! Bytes that pass for an object of a backup or an archive, for its contents, or for a listing: no panic. A time that the
//! listing shows as restorable has a restore point.
#![no_main]

use libfuzzer_sys::fuzz_target;
use weir_backup::archive::{Base, Inventory, Segment};
use weir_backup::backup::{self, Catalog, Manifest};
use weir_backup::object::{self, Kind};
use weir_backup::{Listed, Location, time};
use weir_stream::Batch;
use weir_stream::transfer::Slice;

fuzz_target!(|bytes: &[u8]| {
    // A mutation never keeps a checksum right, so the input also stands for the contents of an intact object.
    let _ = object::open(Kind::Keys, bytes);
    let _ = (
        object::decode::<Manifest>(bytes),
        object::decode::<Base>(bytes),
        object::decode::<(u64, Catalog)>(bytes),
    );
    for (_, batch) in object::decode::<Segment>(bytes).map_or_else(|_| Vec::new(), |segment| segment.batches)
    {
        let _ = Batch::decode(&batch);
    }
    keys(bytes);
    if let Ok(text) = str::from_utf8(bytes) {
        let _ = (Location::from_url(text), time::parse(text));
        listing(text);
    }
});

fn keys(contents: &[u8]) {
    let mut slice = Slice::default();
    if backup::chunks(contents).all(|chunk| chunk.is_ok_and(|fragments| slice.apply(&fragments).is_ok())) {
        let mut copy = Slice::default();
        slice.chunks(1000).for_each(|chunk| copy.apply(&chunk.unwrap()).expect("exported keys load"));
        assert_eq!(copy.stats().keys, slice.stats().keys);
    }
}

fn listing(text: &str) {
    let listed = |name: &str| Listed { name: name.to_owned(), bytes: 1, modified_ms: 0 };
    let inventory = Inventory::new(&text.lines().map(listed).collect::<Vec<_>>());
    let _ = (inventory.gaps(), inventory.holes(), inventory.restore_point(0));
    for window in inventory.windows() {
        inventory.restore_point(window.from_ms).expect("the start of a window");
        inventory.restore_point(window.until_ms).expect("the end of a window");
    }
}
