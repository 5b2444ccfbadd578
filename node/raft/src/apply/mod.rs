//! Delivers committed entries to the state machine, once each and in order.
//!
//! The user of this crate implements the trait in [`machine`]. [`applier`] calls it on behalf of openraft, and
//! publishes the applied index as a [`watermark`].

pub(crate) mod applier;
pub(crate) mod machine;
pub(crate) mod watermark;

use openraft::RaftState;
use openraft::errors::Fatal;

use crate::protocol::types::TypeConfig;

/// The handle of openraft. It is defined here because its type names the applier.
pub(crate) type Raft = openraft::Raft<TypeConfig, applier::Applier>;

/// Reads openraft's state. Unlike `Raft::with_raft_state`, it logs no error when the caller stops waiting.
pub(crate) async fn inspect<T: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
) -> Result<T, Fatal<TypeConfig>> {
    let (sender, result) = tokio::sync::oneshot::channel();
    raft.external_request(move |state| drop(sender.send(read(state)))).await?;
    result.await.map_err(|_| Fatal::Stopped)
}
