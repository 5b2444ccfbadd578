//! The part of the cluster map that holds the settings which CONFIG SET on a plain port has changed for all nodes. The
//! order of fields is part of format level 4.

use super::ClusterMap;
use crate::level::Feature;
use crate::recent::Recent;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Settings that override those of every node. There is at most one entry per setting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSettings {
    version: u64,
    recent: Recent,
    entries: BTreeMap<String, SharedSetting>,
}

/// The last change of one setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSetting {
    /// [`SharedSettings::version`] after the change. Setting the same value again raises it.
    pub version: u64,
    /// The value as CONFIG GET shows it. With `None`, each node uses the value that it was started with.
    pub value: Option<String>,
}

/// A change of [`SharedSettings`]. It applies only to the version that it is based on, so it can be proposed repeatedly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsChange {
    /// Chosen at random by the proposer, to recognize the change.
    pub id: u64,
    /// The version that it is based on.
    pub base: u64,
    /// Names and new values.
    pub values: Vec<(String, Option<String>)>,
}

impl SharedSettings {
    /// Rises with each change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the entries by the name of the setting.
    pub fn entries(&self) -> &BTreeMap<String, SharedSetting> {
        &self.entries
    }

    /// Whether the change with this id is among the latest that were applied.
    pub fn made(&self, id: u64) -> bool {
        self.recent.has(id)
    }

    /// Whether the change with this ID may have been applied since `version`.
    #[doc(hidden)]
    pub fn may_have_made(&self, id: u64, version: u64) -> bool {
        self.made(id) || self.version > version + crate::recent::MAX as u64
    }
}

impl ClusterMap {
    /// Returns whether anything changed.
    pub(super) fn change_settings(&mut self, change: SettingsChange) -> bool {
        if !self.level().has(Feature::OneServer) || change.base != self.shared_settings.version {
            return false;
        }
        let shared = &mut self.shared_settings;
        shared.version += 1;
        shared.recent.note(change.id);
        for (name, value) in change.values {
            shared.entries.insert(name, SharedSetting { version: shared.version, value });
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::{MetaCommand, decode_map, encode_map};
    use super::*;
    use crate::level::Level;

    fn change(id: u64, base: u64) -> SettingsChange {
        SettingsChange { id, base, values: vec![("k".into(), Some("v".into()))] }
    }

    #[test]
    fn a_change_needs_level_4_and_applies_once() {
        let mut map = ClusterMap::default();
        map.membership.level = Level(3);
        assert!(!map.change_settings(change(7, 0)));
        map.membership.level = Level(4);
        assert!(map.change_settings(change(7, 0)));
        assert!(!map.change_settings(change(7, 0)) && !map.change_settings(change(8, 0)));
        assert!(map.shared_settings.made(7) && !map.shared_settings.made(8));
    }

    #[test]
    fn the_bytes_of_level_4_are_frozen() {
        let mut map = ClusterMap::default();
        map.membership.level = Level(4);
        assert_eq!(MetaCommand::ChangeSettings(change(9, 0)).encode(), b"\x07\x0a\x09\x00\x01\x01k\x01\x01v");
        map.change_settings(change(9, 0));
        let bytes = encode_map(&map);
        assert_eq!(bytes[0], 7);
        assert!(bytes[..bytes.len() - 4].ends_with(b"\x01\x01\x09\x01\x01k\x01\x01\x01v"));
        assert_eq!(decode_map(&bytes), Ok(map));
    }
}
