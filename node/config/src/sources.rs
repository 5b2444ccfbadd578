//! Merges the file, the environment and flags over the defaults, and names the source of a bad value.

use crate::environment::{env_name, is_service_link, key_of, needs_value};
use crate::manual::{default_table, nearest_key};
use crate::schema::{Config, ConfigError};
use crate::value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// Where values may come from besides the defaults.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// The file given with `--config`: its path (for messages) and text.
    pub file: Option<(PathBuf, String)>,
    /// `WEIR_...` variables by key (`port`, not `WEIR_PORT`).
    pub environment: BTreeMap<String, String>,
    /// Flags by key.
    pub flags: BTreeMap<String, String>,
}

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

    /// The value of every key, converted to the type of its default. Overridden values are not parsed.
    pub(crate) fn merge(&self, warnings: &mut Vec<String>) -> Result<Table, ConfigError> {
        let mut merged = default_table();
        let mut given = match &self.file {
            Some((path, text)) => parse_file(&merged, path, text)?,
            None => Table::new(),
        };
        for (key, text) in self.environment.iter().chain(&self.flags) {
            let replaced = given.insert(key.clone(), Value::String(text.clone()));
            if matches!(&**key, "requirepass" | "cluster-secret")
                && text.is_empty()
                && replaced.is_some_and(|old| old.as_str() != Some(""))
            {
                warnings
                    .push(format!("{}: the empty value removes the configured password", self.place(key)));
            }
        }
        for (key, given) in &given {
            let Some(slot) = merged.get_mut(key) else { return Err(unknown_key(key, &self.place(key))) };
            let mut doubts = Vec::new();
            *slot = value::convert(key, slot, given, &mut doubts)
                .map_err(|what| ConfigError(format!("{}: {what}", self.place(key))))?;
            warnings.extend(doubts.iter().map(|doubt| format!("{}: {doubt}", self.place(key))));
        }
        Ok(merged)
    }

    /// Whether anybody chose a value for `key`.
    pub fn sets(&self, key: &str) -> bool {
        let in_file = |(_, text): &(PathBuf, String)| key_lines(text).iter().any(|(k, _)| k == key);
        self.flags.contains_key(key)
            || self.environment.contains_key(key)
            || self.file.as_ref().is_some_and(in_file)
    }

    /// Where the value in force for `key` was written.
    fn place(&self, key: &str) -> String {
        if self.flags.contains_key(key) {
            return format!("flag --{key}");
        }
        if self.environment.contains_key(key) {
            return format!("environment variable {}", env_name(key));
        }
        match &self.file {
            Some((path, text)) => {
                let line = key_lines(text).into_iter().find(|(k, _)| k == key).map_or(0, |(_, line)| line);
                format!("{} line {line}, key {key}", path.display())
            }
            None => format!("default of {key}"),
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        match Config::load(&Sources::default()) {
            Ok(config) => config,
            Err(e) => unreachable!("the embedded defaults are checked by a test: {e}"),
        }
    }
}

impl Config {
    /// Settings from all sources, checked.
    ///
    /// # Errors
    /// An unknown key (with its line), a value of the wrong kind, or values that do not fit together.
    pub fn load(sources: &Sources) -> Result<Config, ConfigError> {
        let mut warnings = Vec::new();
        let mut config = Config::from_table(sources.merge(&mut warnings)?, sources)?;
        config.warnings = warnings;
        config.file = sources.file.as_ref().map(|(path, _)| path.clone());
        config.check()?;
        config.resolve_addresses(sources.sets("bind"))?;
        config.warn_of_doubtful_values();
        Ok(config)
    }

    pub(crate) fn from_table(table: Table, sources: &Sources) -> Result<Config, ConfigError> {
        // Field by field, so that a value out of range is blamed on its key and on the source it came from.
        match table.clone().try_into() {
            Ok(config) => Ok(config),
            Err(all) => {
                let defaults = default_table();
                for key in table.keys() {
                    let mut one = defaults.clone();
                    one.insert(key.clone(), table[key].clone());
                    if let Err(e) = one.try_into::<Config>() {
                        let place = sources.place(key);
                        let what = first_line(e.message());
                        return Err(ConfigError(format!("{place}: {what} (see `weir config`)")));
                    }
                }
                Err(ConfigError(first_line(all.message())))
            }
        }
    }
}

fn parse_file(defaults: &Table, path: &Path, text: &str) -> Result<Table, ConfigError> {
    let text = &quote_bare_booleans(text);
    let table = text.parse().map_err(|e: toml::de::Error| {
        let line = e.span().map_or(1, |span| line_of(text, span.start));
        let hint = syntax_hint(text.lines().nth(line - 1).unwrap_or_default());
        ConfigError(format!("{} line {line}: {}{hint}", path.display(), first_line(e.message())))
    })?;
    match key_lines(text).into_iter().find(|(key, _)| !defaults.contains_key(key)) {
        Some((key, line)) => Err(unknown_key(&key, &format!("{} line {line}", path.display()))),
        None => Ok(table),
    }
}

/// Quotes the bare values `yes`, `no`, `on` and `off`, which TOML does not have. Only text that the parser rejects
/// is changed, so strings, comments and line numbers stay as they are.
pub(crate) fn quote_bare_booleans(text: &str) -> String {
    let mut text = text.to_owned();
    while let Some(span) = text.parse::<Table>().err().and_then(|e| e.span()) {
        let word = text.get(span.clone()).unwrap_or_default().to_owned();
        let is_boolean = ["yes", "no", "on", "off"].iter().any(|known| word.eq_ignore_ascii_case(known));
        if !is_boolean || !text[..span.start].trim_end().ends_with('=') {
            break;
        }
        text.replace_range(span, &format!("\"{word}\""));
    }
    text
}

/// Advice for a line that is not TOML. It does not quote the line, which may hold a password.
fn syntax_hint(line: &str) -> &'static str {
    match line.split_once('=') {
        _ if line.contains(['\u{a0}', '“', '”']) => {
            "; replace no-break spaces and curly quotes with plain ones"
        }
        None => "; write `key = value`, or convert a redis.conf with `weir config --redis-conf FILE`",
        Some((_, value)) if value.trim().parse::<Value>().is_err() && !value.contains(['"', '\'']) => {
            "; put words and units in double quotes, such as \"info\" or \"1gb\""
        }
        Some(_) => "",
    }
}

fn unknown_key(key: &str, place: &str) -> ConfigError {
    let hint = match nearest_key(key, 3) {
        Some(near) => format!("did you mean `{near}`?"),
        None => "`weir config` lists all keys".to_owned(),
    };
    ConfigError(format!("{place}: unknown key `{key}`; {hint}"))
}

/// Top-level keys of a TOML text with their lines.
fn key_lines(text: &str) -> Vec<(String, usize)> {
    let text = &quote_bare_booleans(text);
    let Ok(table) = toml::de::DeTable::parse(text) else { return Vec::new() };
    let mut keys: Vec<(String, usize)> =
        table.get_ref().keys().map(|k| (k.get_ref().to_string(), line_of(text, k.span().start))).collect();
    keys.sort_by_key(|(_, line)| *line);
    keys
}

fn line_of(text: &str, at: usize) -> usize {
    text[..at.min(text.len())].matches('\n').count() + 1
}

pub(crate) fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or("invalid").to_owned()
}
