//! The keys, defaults and help texts in `default.toml`.

use crate::units::Unit;

/// The commented defaults, as `weir config` prints them.
pub const DEFAULT_TOML: &str = include_str!("../default.toml");

/// One key of `default.toml`, for `--help` and CONFIG GET.
#[derive(Debug, Clone)]
pub struct Setting {
    /// The key, as in the file and (with `--`) as a flag.
    pub key: &'static str,
    /// The section that it stands in.
    pub section: &'static str,
    /// The comment above it.
    pub help: String,
    /// Its default, as TOML spells it.
    pub default: &'static str,
}

impl Setting {
    /// The placeholder for its value in `--help`.
    pub fn value_name(&self) -> &'static str {
        match self.key {
            "name" | "zone" | "join-user" => "NAME",
            "join" => "HOST:PORT,...",
            "dir" => "DIR",
            "cluster" => "NAME=HOST:PORT,...",
            "bind" | "admin-bind" => "ADDR",
            "advertise" => "HOST",
            "durability" => "always|everysec|os",
            "log" => "LEVEL",
            key if key.ends_with("port") => "PORT",
            key if key.ends_with("-file") => "FILE",
            _ if matches!(self.default, "true" | "false") => "BOOL",
            _ if self.default.starts_with('"') => "TEXT",
            key => match Unit::of(key) {
                Unit::Bytes => "BYTES",
                Unit::Count => "N",
                Unit::Seconds => "SECONDS",
                Unit::Millis => "MS",
                Unit::Micros => "MICROSECONDS",
            },
        }
    }
}

/// The manual, key by key.
pub fn manual() -> Vec<Setting> {
    let (mut section, mut help, mut settings) = ("", String::new(), Vec::new());
    for line in DEFAULT_TOML.lines() {
        if let Some(title) = line.strip_prefix("#[ ") {
            section = title.trim_end_matches(" ]").split(':').next().unwrap_or(title);
            help.clear();
        } else if let Some(comment) = line.strip_prefix('#') {
            help.push_str(comment.strip_prefix(' ').unwrap_or(comment));
            help.push('\n');
        } else if let Some((key, default)) = line.split_once(" = ") {
            settings.push(Setting { key, section, help: help.trim_end().to_owned(), default });
        } else {
            help.clear();
        }
    }
    settings
}

pub(crate) fn default_table() -> toml::Table {
    match DEFAULT_TOML.parse() {
        Ok(table) => table,
        Err(e) => unreachable!("the embedded defaults are checked by a test: {e}"),
    }
}

/// The key that `typo` is closest to, if it is at most `edits_max` edits away.
pub(crate) fn nearest_key(typo: &str, edits_max: usize) -> Option<&'static str> {
    let typo = typo.to_ascii_lowercase().replace('_', "-");
    let distances =
        manual().into_iter().map(|setting| (strsim::osa_distance(setting.key, &typo), setting.key));
    distances.min().filter(|(edits, _)| *edits <= edits_max).map(|(_, key)| key)
}
