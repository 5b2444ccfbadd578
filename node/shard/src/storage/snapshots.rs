//! Adapts the state machine's snapshots to Raft, which handles them as chunks of bytes plus the block files
//! that they refer to.

use crate::payloads::{Payloads, Stored, parse_address};
use crate::planted;
use crate::state::Core;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_raft::{SnapshotSink, SnapshotSource};
use weir_store::{BlockAddress, BlockRecord, FileSet};
use weir_stream::cold::{Extent, Payload};
use weir_stream::{Machine, Restore, RestoreError, Snapshot};

/// Bytes encoded between two yields of the task that writes a snapshot.
const CHUNK_BYTES: usize = 256 << 10;

struct Source {
    machine: Machine,
    snapshot: Snapshot,
}

impl SnapshotSource for Source {
    fn next_chunk(&mut self, out: &mut Vec<u8>) -> bool {
        self.snapshot.next_chunk(CHUNK_BYTES, out)
    }

    fn files(&mut self) -> FileSet {
        FileSet::of(self.machine.extents().filter_map(|extent| Stored::of(extent)?.record.get()))
    }
}

/// The payloads of a snapshot by their addresses in it. Several extents may share one.
type Handles = Arc<Mutex<BTreeMap<BlockAddress, Arc<Stored>>>>;

struct Sink {
    restore: Restore,
    /// The result of `restore`, once a received snapshot is complete.
    machine: Option<Machine>,
    handles: Handles,
    core: Arc<Core>,
}

impl SnapshotSink for Sink {
    fn chunk(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.restore.push(bytes).map_err(|e| e.to_string())
    }

    fn missing(&mut self) -> Result<Vec<BlockAddress>, String> {
        let mut machine = self.take_machine().map_err(|error| error.to_string())?;
        let own = self.core.lock().machine.clone();
        let is_intact = |extent: &Extent| {
            Stored::of(extent).and_then(|one| one.record.get()).is_some_and(|record| !record.is_suspect())
        };
        machine.reuse_payloads(&own, is_intact);
        self.machine = Some(machine);
        let mut handles = self.handles.lock();
        handles.retain(|_, handle| Arc::strong_count(handle) > 1);
        Ok(handles.keys().copied().collect())
    }

    fn supply(&mut self, sender: BlockAddress, local: BlockRecord) {
        if let Some(handle) = self.handles.lock().remove(&sender) {
            handle.record.get_or_init(|| local);
        }
    }

    fn snapshot(&mut self) -> Option<Box<dyn SnapshotSource>> {
        self.machine.clone().map(source)
    }
}

impl Sink {
    /// Creates a sink. `locate` returns `None` for an invalid address, `Some(None)` for a payload that
    /// another replica has yet to send, and otherwise the record in this replica's files.
    fn boxed(
        core: &Arc<Core>,
        locate: fn(&Payloads, BlockAddress) -> Option<Option<BlockRecord>>,
    ) -> Box<dyn SnapshotSink> {
        let (handles, payloads) = (Handles::default(), core.payloads.clone());
        let known = handles.clone();
        let resolve = move |address: &[u8]| {
            let (address, len) = parse_address(address)?;
            let record = locate(&payloads, address)?;
            Some(known.lock().entry(address).or_insert_with(|| payloads.handle(len, record)).clone()
                as Arc<dyn Payload>)
        };
        Box::new(Sink {
            restore: Machine::restore().linked(Box::new(resolve)),
            machine: None,
            handles,
            core: core.clone(),
        })
    }

    fn take_machine(&mut self) -> Result<Machine, RestoreError> {
        let restore = std::mem::replace(&mut self.restore, Machine::restore());
        self.machine.take().map_or_else(|| restore.finish(), Ok)
    }
}

pub(crate) fn source(machine: Machine) -> Box<dyn SnapshotSource> {
    Box::new(Source { snapshot: machine.snapshot().linked(), machine })
}

/// Returns a sink for one of this replica's own snapshots, or for a self-contained one.
pub(crate) fn sink(core: &Arc<Core>) -> Box<dyn SnapshotSink> {
    Sink::boxed(core, |payloads, address| payloads.files.record(address).map(Some))
}

/// Returns a sink for another replica's snapshot that refers to block files.
pub(crate) fn receiving_sink(core: &Arc<Core>) -> Box<dyn SnapshotSink> {
    Sink::boxed(core, |_, _| Some(None))
}

/// Why a snapshot could not be turned into a state machine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FinishError {
    /// The snapshot is incomplete or damaged.
    #[error("{0}")]
    Decode(RestoreError),
    /// The sink did not come from [`sink`] or [`receiving_sink`].
    #[error("unexpected snapshot sink type")]
    ForeignSink,
}

/// Returns the state machine that was restored into `sink`.
pub(crate) fn finish(sink: Box<dyn SnapshotSink>) -> Result<Machine, FinishError> {
    let sink: Box<dyn std::any::Any> = sink;
    let mut sink = sink.downcast::<Sink>().map_err(|_| FinishError::ForeignSink)?;
    let mut machine = sink.take_machine().map_err(FinishError::Decode)?;
    planted::drop_omitted_state(&mut machine);
    Ok(machine)
}
