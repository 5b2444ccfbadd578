//! Settings in environment variables, and the variables that container platforms add under the same prefix.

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
pub(crate) fn needs_value(default: &toml::Value) -> bool {
    default.is_integer() || default.as_str().is_some_and(|text| !text.is_empty())
}
