//! Settings in environment variables, and the variables that container platforms add under the same prefix.

use crate::manual::default_table;
use crate::sources::Sources;
use std::collections::BTreeMap;

impl Sources {
    /// Splits the `WEIR_...` variables into settings, by key, and names that match no setting. Those may belong to
    /// another program, so they are not an error.
    pub fn environment_of(
        vars: impl Iterator<Item = (String, String)>,
    ) -> (BTreeMap<String, String>, Vec<String>) {
        let defaults = default_table();
        let (mut settings, mut others) = (BTreeMap::new(), Vec::new());
        for (name, value) in vars {
            let Some(key) = key_of(&name) else { continue };
            match defaults.get(&key) {
                Some(_) if is_service_link(&name, &value) => others.push(name),
                // Templates expand an unset variable to nothing.
                Some(default) if value.trim().is_empty() && needs_value(default) => {}
                Some(_) => drop(settings.insert(key, value)),
                None if key == "config" || name.starts_with(weir_env::hooks::PREFIX) => {}
                None => others.push(name),
            }
        }
        (settings, others)
    }
}

/// The environment variable of a key.
pub fn env_name(key: &str) -> String {
    format!("WEIR_{}", key.to_ascii_uppercase().replace('-', "_"))
}

/// The key that a variable stands for, if it has Weir's prefix.
pub fn key_of(name: &str) -> Option<String> {
    name.strip_prefix("WEIR_").map(|key| key.to_ascii_lowercase().replace('_', "-"))
}

/// Whether Kubernetes or a Docker link set this variable to describe a service named `weir` or `weir-...`.
pub fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    (1..words.len()).any(|at| match words[at..] {
        ["PORT"] => matches!(value.split_once("://"), Some(("tcp" | "udp" | "sctp", _))),
        ["PORT", _, "TCP" | "UDP" | "SCTP", ..] | ["SERVICE", "HOST"] | ["SERVICE", "PORT", ..] => true,
        // Docker adds the link's path and the variables of the linked container.
        ["NAME"] => value.starts_with('/'),
        ["ENV", _, ..] => true,
        _ => false,
    })
}

/// Whether empty text has no meaning for a setting with this default.
fn needs_value(default: &toml::Value) -> bool {
    default.is_integer() || default.as_str().is_some_and(|text| !text.is_empty())
}
