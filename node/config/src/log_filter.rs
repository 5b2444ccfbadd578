//! The `log` setting. `tracing` reads an unknown word as a module name and then logs nothing else, so the filter
//! is normalized first.

use crate::error::{LOG_LEVELS, ValueError};

/// Prefixes of the crates that log.
const MODULES: [&str; 8] = ["weir", "openraft", "h2", "hyper", "tower", "tonic", "tokio", "rustls"];

/// Returns a filter that begins with a default level and uses only the level names of `tracing`.
pub(crate) fn normalize(filter: &str, warnings: &mut Vec<String>) -> Result<String, ValueError> {
    let is_module = |name: &str| MODULES.iter().any(|prefix| name.starts_with(prefix));
    let (mut default, mut modules) = ("info", String::new());
    for directive in filter.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
        let (module, level) = match (directive.rsplit_once('='), level(directive)) {
            (Some((module, name)), _) => {
                (module.trim(), level(name).ok_or_else(|| ValueError::UnknownLogLevel(name.to_owned()))?)
            }
            (None, Some(level)) => {
                default = level;
                continue;
            }
            (None, None) if is_module(directive) => (directive, "trace"),
            (None, None) => {
                warnings.push(format!("ignoring unknown log level `{directive}`; {LOG_LEVELS}"));
                continue;
            }
        };
        if !is_module(module) {
            warnings.push(format!("unknown module `{module}`; try weir_server, weir_raft or weir_store"));
        }
        modules.push_str(&format!(",{}={level}", module.replace('-', "_")));
    }
    Ok(format!("{default}{modules}"))
}

/// Accepts the level names of `tracing`, Redis and syslog.
fn level(name: &str) -> Option<&'static str> {
    Some(match name.trim().to_ascii_lowercase().as_str() {
        "off" | "none" | "nothing" | "0" => "off",
        "error" | "err" | "crit" | "critical" | "fatal" | "1" | "" => "error",
        "warn" | "warning" | "2" => "warn",
        "info" | "notice" | "verbose" | "3" => "info",
        "debug" | "4" => "debug",
        "trace" | "5" => "trace",
        _ => return None,
    })
}
