//! Replicates SCRIPT LOAD and SCRIPT FLUSH through the cluster map.

use super::error::ChangeError;
use super::metadata::{LOADS_MAX, MetadataClient};
use weir_cluster::map::MetaCommand;
use weir_cluster::scripts::{BYTES_MAX, Library, LibraryChange};
use weir_env::time::Instant;
use weir_script::Source;

/// A script takes one load permit for each this many bytes.
const LOAD_BYTES: usize = 16 << 10;

/// Adds a script to the cluster map, and returns once every reachable node has it.
///
/// # Errors
/// The change was rejected, or its outcome is unknown.
pub(crate) async fn load(metadata: &MetadataClient, source: &Source) -> Result<(), ChangeError> {
    if source.text.len() > BYTES_MAX {
        return Err(ChangeError::ScriptTooLarge { bytes_max: BYTES_MAX });
    }
    let (sha, text) = (source.sha.clone(), source.text.clone());
    change(metadata, LibraryChange::Load { sha, text }, |library| library.find(&source.sha).is_some()).await
}

/// Removes all scripts from the cluster map, and returns once every reachable node has removed them.
///
/// # Errors
/// The change was rejected, or its outcome is unknown.
pub(crate) async fn flush(metadata: &MetadataClient) -> Result<(), ChangeError> {
    let flushed = metadata.topology.map().scripts.flushed();
    change(metadata, LibraryChange::Flush { flushed }, |library| library.flushed() != flushed).await
}

async fn change(
    metadata: &MetadataClient,
    change: LibraryChange,
    is_made: impl Fn(&Library) -> bool,
) -> Result<(), ChangeError> {
    if is_made(&metadata.topology.map().scripts) {
        return Ok(());
    }
    let queued_at = (Instant::now(), metadata.topology.map().epoch);
    let bytes = if let LibraryChange::Load { text, .. } = &change { text.len() } else { 0 };
    let permit =
        metadata.script_loads.acquire_many(bytes.div_ceil(LOAD_BYTES).clamp(1, LOADS_MAX) as u32).await;
    let until = metadata.deadline(queued_at);
    let command = MetaCommand::ChangeScripts(change);
    metadata.propose_until_seen(&command, until, |map| is_made(&map.scripts)).await?;
    drop(permit);
    metadata.wait_for_map(metadata.topology.map().epoch).await;
    Ok(())
}
