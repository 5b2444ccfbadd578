//! Checks that all nodes can read and write the same destination.

use crate::context::{Context, promptly};
use weir_backup::object::Kind;
use weir_backup::{Error, Fault, Location, Store, archive};
use weir_raft::NodeId;

/// The object that `node` writes in the probe `token`. Number 0 stands for the coordinator.
pub(crate) fn name(token: u64, node: NodeId) -> String {
    format!("{}/probe-{token:016x}-{node}", archive::DIRECTORY)
}

/// Reads the coordinator's object, and writes this node's.
pub(crate) async fn answer(context: &Context, url: &str, token: u64) -> Result<(), Error> {
    let store = Store::open(&context.env, &Location::from_url(url)?).await?;
    promptly(&store, expect(&store, token, 0)).await?;
    store.check_space().await?;
    store.write(&name(token, context.peers.me()), Kind::Probe, &()).await
}

/// Reads the object of `node`.
pub(crate) async fn expect(store: &Store, token: u64, node: NodeId) -> Result<(), Error> {
    store.read(&name(token, node), Kind::Probe).await.map_err(|error| match error {
        Error::Bad { fault: Fault::Missing, .. } => {
            Error::Refused("it does not see the same files as the others".into())
        }
        error => error,
    })
}
