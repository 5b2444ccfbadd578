//! Replicates the settings that apply to all nodes through the cluster map.

use super::error::ChangeError;
use super::metadata::MetadataClient;
use crate::client::binding::Binding;
use crate::planted;
use weir_cluster::map::MetaCommand;
use weir_cluster::map::settings::{SettingsChange, SharedSettings};
use weir_config::settings::Settings;
use weir_env::time::Instant;

/// Stores new values in the cluster map, and returns once every reachable node uses them.
///
/// # Errors
/// The meta group has no leader, or the outcome is unknown.
pub(crate) async fn change(
    metadata: &MetadataClient,
    session: Option<&Binding>,
    values: Vec<(String, Option<String>)>,
) -> Result<(), ChangeError> {
    let queued_at = (Instant::now(), metadata.topology.map().epoch);
    let turn = metadata.settings_change.lock().await;
    let until = metadata.deadline(queued_at);
    loop {
        let (id, base) = (metadata.env.rng.u64(), metadata.map_for(session)?.shared_settings.version());
        let command = MetaCommand::ChangeSettings(SettingsChange { id, base, values: values.clone() });
        metadata.propose_until_seen(&command, until, |map| map.shared_settings.version() != base).await?;
        if metadata.topology.map().shared_settings.made(id) {
            break;
        }
    }
    drop(turn);
    metadata.wait_for_map(metadata.topology.map().epoch).await;
    Ok(())
}

/// Applies each change of the shared settings to this node once, so that a later local CONFIG SET stays in force.
pub(crate) struct Follower {
    settings: Settings,
    /// The version that was applied last. `None` before the first map.
    applied: Option<u64>,
}

impl Follower {
    pub(crate) fn new(settings: Settings) -> Self {
        Follower { settings, applied: None }
    }

    pub(crate) fn follow(&mut self, shared: &SharedSettings) {
        let (starting, applied) = (self.applied.is_none(), self.applied.unwrap_or(0));
        self.applied = Some(applied.max(shared.version()));
        if planted::skips_shared_settings(starting) {
            return;
        }
        for (name, entry) in shared.entries().iter().filter(|(_, entry)| entry.version > applied) {
            let before = self.settings.show(name);
            let checked = match &entry.value {
                Some(value) => self.settings.check(name, value),
                None => self.settings.initial(name).map(Ok),
            };
            let Some(Ok(checked)) = checked else {
                tracing::warn!(
                    setting = name,
                    "ignoring a cluster-wide setting that this version does not support"
                );
                continue;
            };
            checked.apply();
            let value = checked.text();
            if starting && before.as_ref() != Some(&value) {
                tracing::warn!(
                    "{name} is {value:?} for the whole cluster, which overrides this node's configuration; \
                     `CONFIG SET {name} default` on a plain port removes the override"
                );
            }
        }
    }
}
