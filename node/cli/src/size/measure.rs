//! Measures a stream's size by running its commands on the server's state machine.

use anyhow::{anyhow, bail};
use bytes::Bytes;
use std::convert::Infallible;
use std::sync::Arc;
use weir_command::Request;
use weir_config::Config;
use weir_stream::cold::{Access, Payload};
use weir_stream::{Command, Machine, Reply, SLOT_COUNT, Settings, Slot, SlotRange, Stamp};

/// Longer streams are extrapolated from a sample of this many entries, or of about this many bytes.
const SAMPLE_ENTRIES_MAX: u64 = 20_000;
const SAMPLE_BYTES_MAX: u64 = 16 << 20;
/// The `COUNT` of the consumers.
const READ_COUNT: u64 = 100;
/// Any recent time gives IDs of a realistic size.
const START_MS: u64 = 1_800_000_000_000;

/// The size of the extents that a node writes.
const EXTENT_BYTES: u64 = 128 << 10;
/// Added to the index of each entry, because real entries differ in length and arrive irregularly.
const INDEX_ALLOWANCE_BYTES: f64 = 3.0;
/// An allowance for a stream's key and counters.
const STREAM_BYTES: f64 = 512.0;

/// One stream's traffic.
pub(super) struct Traffic {
    /// Entries per second.
    pub(super) rate: f64,
    /// The bytes of all values of an entry.
    pub(super) entry_bytes: u64,
    pub(super) fields: u64,
    pub(super) maxlen: u64,
    pub(super) groups: u64,
    /// Per group.
    pub(super) pending: u64,
}

/// Sizes in bytes, uncompressed.
pub(super) struct Sizes {
    pub(super) per_entry: f64,
    /// The memory that remains of an entry on disk.
    pub(super) per_cold_entry: f64,
    pub(super) per_pending_entry: f64,
    /// A full stream with its key, groups and pending entries.
    pub(super) stream: f64,
    /// The part of `stream` that has to stay in memory.
    pub(super) pinned: f64,
}

pub(super) fn measure(traffic: &Traffic) -> anyhow::Result<Sizes> {
    let sample =
        (SAMPLE_BYTES_MAX / (traffic.entry_bytes + 16 * traffic.fields)).clamp(4, SAMPLE_ENTRIES_MAX);
    let mut long = Model::new(traffic);
    let start = long.append(sample / 2, u64::from(u32::MAX))?;
    let pinned_start = long.pinned_bytes();
    let per_entry = (long.append(sample, u64::from(u32::MAX))? - start) / sample as f64;
    let per_cold_entry =
        (long.pinned_bytes() - pinned_start).max(0.0) / sample as f64 + INDEX_ALLOWANCE_BYTES;

    // `MAXLEN ~` keeps up to one more block, so the peak comes after the stream is full.
    let (mut stream, kept) = (Model::new(traffic), traffic.maxlen.min(sample));
    let extra = sample.min(2 * u64::from(stream.machine.settings().stream_node_max_entries));
    let entries = stream.append(kept + extra, kept)? + (traffic.maxlen - kept) as f64 * per_entry;

    // The pending list does not depend on the size of the entries.
    let mut small = Model::new(&Traffic { entry_bytes: 1, fields: 1, ..*traffic });
    let without_group = small.append(SAMPLE_ENTRIES_MAX, u64::from(u32::MAX))?;
    small.run("XGROUP CREATE stream group 0")?;
    let delivered = traffic.pending.min(SAMPLE_ENTRIES_MAX);
    let group = small.deliver(delivered)? - without_group;
    let per_pending_entry =
        (small.deliver(SAMPLE_ENTRIES_MAX - delivered)? - without_group) / SAMPLE_ENTRIES_MAX as f64;
    let group = group + (traffic.pending - delivered) as f64 * per_pending_entry;
    let groups = traffic.groups as f64 * group;

    let open_block = per_entry.max(stream.machine.settings().stream_node_max_bytes.into());
    let pinned = entries.min(STREAM_BYTES + open_block + traffic.maxlen as f64 * per_cold_entry);
    Ok(Sizes {
        per_entry,
        per_cold_entry,
        per_pending_entry,
        stream: entries + groups,
        pinned: pinned + groups,
    })
}

/// A payload whose bytes were not kept.
struct Discarded;

impl Payload for Discarded {
    fn read(&self, _: Access) -> Option<Bytes> {
        None
    }
}

/// A shard with default settings and one stream.
struct Model {
    machine: Machine,
    /// The field names and values of an entry.
    entry: Vec<Bytes>,
    rate: f64,
    appended: u64,
}

impl Model {
    fn new(traffic: &Traffic) -> Model {
        let Config { stream_node_max_entries, stream_node_max_bytes, .. } = Config::default();
        let mut machine = Machine::new();
        for command in [
            Command::SetOwnedSlots { ranges: vec![SlotRange { first: Slot(0), last: Slot(SLOT_COUNT - 1) }] },
            Command::Configure(Settings { stream_node_max_entries, stream_node_max_bytes }),
        ] {
            machine.apply(Stamp { now_ms: START_MS }, &command, false);
        }
        let field = |number: u64| {
            let bytes = (traffic.entry_bytes + number) / traffic.fields;
            [Bytes::from(format!("field{number}")), Bytes::from(vec![b'x'; bytes as usize])]
        };
        Model {
            machine,
            entry: (0..traffic.fields).flat_map(field).collect(),
            rate: traffic.rate,
            appended: 0,
        }
    }

    /// Returns the peak memory.
    fn append(&mut self, count: u64, maxlen: u64) -> anyhow::Result<f64> {
        let command = parse(&format!("XADD stream MAXLEN ~ {maxlen} *"), &self.entry)?;
        (0..count).try_fold(0.0, |peak: f64, _| {
            self.appended += 1;
            Ok(peak.max(self.apply(&command)?))
        })
    }

    /// The memory that would be left with all sealed blocks on disk.
    fn pinned_bytes(&self) -> f64 {
        let mut machine = self.machine.clone();
        let Ok(()) = machine.offload::<Infallible>(EXTENT_BYTES, &mut |_| Ok(Arc::new(Discarded)));
        machine.stats().memory_bytes as f64
    }

    /// Returns the memory afterwards.
    fn deliver(&mut self, count: u64) -> anyhow::Result<f64> {
        for done in (0..count).step_by(READ_COUNT as usize) {
            let count = READ_COUNT.min(count - done);
            self.run(&format!("XREADGROUP GROUP group consumer COUNT {count} STREAMS stream >"))?;
        }
        Ok(self.machine.stats().memory_bytes as f64)
    }

    fn run(&mut self, words: &str) -> anyhow::Result<f64> {
        self.apply(&parse(words, &[])?)
    }

    fn apply(&mut self, command: &Command) -> anyhow::Result<f64> {
        let now_ms = START_MS + (self.appended as f64 * 1000.0 / self.rate) as u64;
        match self.machine.apply(Stamp { now_ms }, command, true).reply {
            Reply::Error(refusal) => bail!("cannot store such entries: {refusal}"),
            _ => Ok(self.machine.stats().memory_bytes as f64),
        }
    }
}

fn parse(words: &str, rest: &[Bytes]) -> anyhow::Result<Command> {
    let words = words.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes()));
    let args: Vec<Bytes> = words.chain(rest.iter().cloned()).collect();
    match weir_command::parse(&args).map_err(|refused| anyhow!("cannot store such entries: {}", refused.0))? {
        (_, Request::Write(command, _)) => Ok(command),
        (row, _) => bail!("{} is not a write", row.name),
    }
}
