//! `seeds DIR`: inputs for the targets to start from, made of real calls and recorded payloads.

use bytes::Bytes;
// Defines the coverage hooks that the instrumented crates call.
use libfuzzer_sys as _;
use std::path::Path;
use std::{env, fs, io};
use weir_command::{Request, parse};
use weir_fuzz::{NOW, payloads, save};
use weir_stream::{Batch, Command, Machine, load_dump};

fn main() -> io::Result<()> {
    let dir = env::args().nth(1).ok_or_else(|| io::Error::other("usage: seeds DIR"))?;
    let write = |target: &str, inputs: Vec<Vec<u8>>| {
        let dir = Path::new(&dir).join(target);
        fs::create_dir_all(&dir)?;
        inputs.iter().enumerate().try_for_each(|(n, input)| fs::write(dir.join(format!("{n:04}")), input))
    };
    let calls: Vec<Vec<Bytes>> = include_str!("../../compat/bad-input.txt")
        .lines()
        .map(|line| line.split(' ').map(|word| Bytes::from_static(word.as_bytes())).collect())
        .collect();
    let writes: Vec<Command> = calls.iter().filter_map(|args| write_of(args)).collect();
    let batch = |commands: &[Command]| Batch { stamp: NOW, commands: commands.to_vec() }.encode();
    // Long ones only slow the search down.
    let short: Vec<Vec<u8>> =
        payloads().map(|(_, _, payload)| payload).filter(|payload| payload.len() < 2000).collect();
    let values = short.iter().filter_map(|payload| load_dump(payload).ok());

    write("backup", backup_inputs()?)?;
    write("resp", calls.iter().map(|args| encoded(args)).collect())?;
    write("command", calls.iter().map(|args| args.join(&b'\n')).collect())?;
    write("rdb", rdb_files()?)?;
    write("batch", writes.chunks(4).map(batch).collect())?;
    // The log carries a restored value as the snapshot of a shard that holds nothing else.
    write("snapshot", values.map(|value| value.to_vec()).chain([save(&Machine::new())]).collect())?;
    // Without the checksum, which the target adds.
    write("payload", short.iter().map(|payload| payload[..payload.len() - 8].to_vec()).collect())
}

/// The files that real servers wrote, without the checksum, which the target adds.
fn rdb_files() -> io::Result<Vec<Vec<u8>>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../node/rdb/tests/files"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "rdb") {
            let file = fs::read(path)?;
            files.push(file[..file.len() - 8].to_vec());
        }
    }
    Ok(files)
}

/// The objects of the recorded backup and archive, their contents, and their listing.
fn backup_inputs() -> io::Result<Vec<Vec<u8>>> {
    use weir_backup::object::{Kind, open};
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../node/backup/testdata/version-1");
    let (mut inputs, mut listing, mut paths) = (Vec::new(), String::new(), vec![root.clone()]);
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path)?.flatten().map(|entry| entry.path()));
            continue;
        }
        let object = fs::read(&path)?;
        let kinds = [Kind::Manifest, Kind::Keys, Kind::Base, Kind::Segment, Kind::Catalog];
        inputs.extend(kinds.into_iter().find_map(|kind| open(kind, &object).ok()));
        inputs.push(object);
        listing += &format!("{}\n", path.strip_prefix(&root).map_err(io::Error::other)?.display());
    }
    inputs.push(listing.into_bytes());
    Ok(inputs)
}

fn write_of(args: &[Bytes]) -> Option<Command> {
    match parse(args) {
        Ok((_, Request::Write(command, _))) => Some(command),
        _ => None,
    }
}

fn encoded(args: &[Bytes]) -> Vec<u8> {
    let mut out = Vec::new();
    weir_resp::encode_command(args, &mut out);
    out
}
