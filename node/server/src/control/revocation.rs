//! Keeps a client session's late changes of the users, functions and settings from taking effect. See ADR 0056.
//!
//! Each such change applies only to the version that it was computed from. A revocation records the session among the recent
//! changes of the settings, and then raises the other versions. So a late change either sees that record, or is outdated.

use super::error::ChangeError;
use super::metadata::MetadataClient;
use crate::client::binding::{Binding, revocation_id};
use std::sync::Arc;
use weir_cluster::acl::directory::UserChange;
use weir_cluster::functions::FunctionsChange;
use weir_cluster::map::settings::SettingsChange;
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_env::time::Instant;
use weir_shard::SessionId;

impl MetadataClient {
    /// Returns the map on which to base the next attempt of a client's change.
    ///
    /// # Errors
    /// The client's session has been revoked.
    pub(crate) fn map_for(&self, session: Option<&Binding>) -> Result<Arc<ClusterMap>, ChangeError> {
        let map = self.topology.map();
        if session.is_none_or(|session| session.may_change(&map)) {
            Ok(map)
        } else {
            Err(ChangeError::NoSession)
        }
    }

    /// Returns once each change of the session has either been applied, or never will be.
    ///
    /// # Errors
    /// The meta group has no leader. The call can be repeated.
    pub(crate) async fn revoke(&self, session: SessionId) -> Result<(), ChangeError> {
        let (id, until) = (revocation_id(session), Instant::now() + self.timeout());
        while let map = self.topology.map()
            && !map.shared_settings.made(id)
        {
            let base = map.shared_settings.version();
            let record = MetaCommand::ChangeSettings(SettingsChange { id, base, values: Vec::new() });
            self.propose_until_seen(&record, until, |map| map.shared_settings.version() != base).await?;
        }

        // A concurrent change raises a version just as well.
        let (map, id) = (self.topology.map(), self.env.rng.u64());
        let base = map.users.version();
        let users = MetaCommand::ChangeUsers(UserChange { id, base, put: Vec::new(), remove: Vec::new() });
        self.propose_until_seen(&users, until, |map| map.users.version() != base).await?;
        let (base, libraries) = (map.functions.version(), map.functions.libraries().clone());
        let functions = MetaCommand::ChangeFunctions(FunctionsChange { id, base, libraries, deleted: None });
        let is_raised = |map: &ClusterMap| map.functions.version() != base || map.pairing.is_read_only();
        self.propose_until_seen(&functions, until, is_raised).await?;
        self.wait_for_map(self.topology.map().epoch).await;
        Ok(())
    }
}
