//! Rebuilds the state of a shard's copy, without loading its block files.

use bytes::Bytes;
use std::sync::Arc;
use weir_cluster::{Error, ShardId};
use weir_raft::offline::Replica;
use weir_store::BlockAddress;
use weir_stream::cold::{Access, Payload};
use weir_stream::{Batch, Machine};

/// Whether all stream entries of the copy's last state can be read from its block files.
pub(crate) async fn has_intact_blocks(shard: ShardId, replica: &Replica) -> Result<bool, Error> {
    if replica.block_bytes() == 0 {
        return Ok(true);
    }
    Ok(replay(shard, replica).await?.extents().all(|extent| {
        let mut address = Vec::new();
        extent.payload().put_address(&mut address);
        postcard::from_bytes::<BlockAddress>(&address).is_ok_and(|address| replica.has_record(address))
    }))
}

pub(crate) async fn replay(shard: ShardId, replica: &Replica) -> Result<Machine, Error> {
    let unreadable = |error: &dyn std::fmt::Display| {
        Error::Refused(format!("the copy of shard {} is unreadable ({error}): leave out its --dir", shard.0))
    };
    let (snapshot, tail) = replica.contents().await?;
    let mut state = Machine::new();
    if let Some(snapshot) = snapshot {
        let mut restore =
            Machine::restore().linked(Box::new(|address| Some(Arc::new(Unread(address.to_vec())))));
        state =
            restore.push(&snapshot).and_then(|()| restore.finish()).map_err(|error| unreadable(&error))?;
    }
    for payload in tail.into_iter().filter_map(|entry| entry.payload) {
        let batch = Batch::decode(&payload).map_err(|error| unreadable(&error))?;
        batch.commands.iter().for_each(|command| drop(state.apply(batch.stamp, command, false)));
    }
    Ok(state)
}

/// A payload that stays in its block file, which is copied as a whole.
struct Unread(Vec<u8>);

impl Payload for Unread {
    fn read(&self, _: Access) -> Option<Bytes> {
        None
    }

    fn put_address(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }
}
