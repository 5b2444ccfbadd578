//! A `redis.conf` as settings of Weir: what `weir config --redis-conf FILE` prints.

use crate::error::DirectiveError;
use crate::manual::manual;
use crate::manual::{Setting, nearest_key};
use crate::schema::{Config, ConfigError};
use crate::sources::Sources;
use crate::value;
use toml::Value;

/// The Redis directives that have no setting in Weir, each with an explanation.
const LEFT_OUT: [(&str, &str); 18] = [
    ("aclfile", "create users with ACL SETUSER; they are stored in the cluster"),
    ("appendonly", "always on: every write goes to the write-ahead log"),
    ("auto-aof-rewrite-percentage", "the log is compacted by size; see snapshot-log-bytes"),
    ("client-output-buffer-limit", "only non-zero normal and pubsub limits carry over; the default applies"),
    ("cluster-config-file", "the cluster map is stored in the data directory"),
    ("cluster-enabled", "always on; clients without cluster support use plain-port"),
    ("cluster-node-timeout", "see election-timeout-ms-max"),
    ("databases", "only database 0 exists"),
    ("dir", "give each node its own data directory with --dir"),
    ("include", "translate the included file separately"),
    ("loadmodule", "modules are not supported"),
    ("masterauth", "replication is configured with --cluster"),
    ("maxmemory-policy", "keys are never evicted; writes that add data are rejected at maxmemory"),
    ("rename-command", "restrict commands with ACL SETUSER"),
    ("replicaof", "replication is configured with --cluster"),
    ("save", "snapshots are triggered by snapshot-log-bytes"),
    ("slaveof", "replication is configured with --cluster"),
    ("user", "create users with ACL SETUSER; they are stored in the cluster"),
];

/// Directives whose loss changes who has access or how clients connect.
const WARN_IF_LEFT_OUT: [&str; 14] = [
    "aclfile",
    "cluster-announce-port",
    "cluster-announce-tls-port",
    "include",
    "loadmodule",
    "rename-command",
    "replicaof",
    "slaveof",
    "tls-ca-cert-dir",
    "tls-client-cert-file",
    "tls-key-file-pass",
    "tls-protocols",
    "unixsocket",
    "user",
];

/// A converted `redis.conf`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Translation {
    /// The settings in the order of their lines. A directive without a setting becomes a comment that says why.
    pub toml: String,
    /// What the operator should review. Each is also a comment at the end of `toml`.
    pub warnings: Vec<String>,
}

/// The TOML text of [`translate_with_warnings`].
///
/// # Errors
/// As that function.
pub fn translate(text: &str) -> Result<String, ConfigError> {
    translate_with_warnings(text).map(|translation| translation.toml)
}

/// Converts the text of a `redis.conf`.
///
/// # Errors
/// A line that Redis would refuse too: open quotes, or a value of the wrong kind.
pub fn translate_with_warnings(text: &str) -> Result<Translation, ConfigError> {
    let mut output = Output::default();
    for (line, number) in text.replace("\r\n", "\n").split(['\n', '\r']).zip(1..) {
        // Concatenated files can have a byte order mark on any line.
        let line = line.trim_start_matches('\u{feff}').trim();
        if !line.starts_with('#') {
            output.add(line).map_err(|what| ConfigError(format!("redis.conf line {number}: {what}")))?;
        }
    }
    Ok(output.finish())
}

#[derive(Default)]
struct Output {
    lines: Vec<Line>,
    warnings: Vec<String>,
    tls_replication: bool,
}

enum Line {
    Setting(&'static str, Value),
    Comment(String),
}

impl Output {
    fn add(&mut self, line: &str) -> Result<(), DirectiveError> {
        let words = weir_resp::split_line(line.as_bytes()).ok_or(DirectiveError::UnbalancedQuotes)?;
        let mut words: Vec<String> =
            words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
        // A comment may follow the first value, which may itself begin with `#`.
        if let Some(comment) = words.iter().skip(2).position(|word| word.starts_with('#')) {
            words.truncate(comment + 2);
        }
        let Some((name, values)) = words.split_first() else { return Ok(()) };
        let name = name.to_ascii_lowercase();
        if let Some(stray) = name.chars().find(|c| !c.is_ascii_alphanumeric() && !"-_.".contains(*c)) {
            return Err(DirectiveError::UnexpectedCharacter(stray));
        }
        let Some((setting, text)) = meaning(&name, values) else {
            self.leave_out(&name, values, line);
            return Ok(());
        };
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err(DirectiveError::NotUtf8 { name });
        }
        let default: Value = setting.default.parse().map_err(DirectiveError::InvalidDefault)?;
        if values.is_empty() || values.len() > 1 && default.is_str() && name != "bind" {
            return Err(DirectiveError::WrongValueCount { name });
        }
        let value = value::convert(setting.key, &default, &text.as_str().into(), &mut self.warnings)
            .map_err(|_| DirectiveError::InvalidValue { name: name.clone(), value: text })?;
        match &*name {
            "tls-replication" => self.tls_replication = value == true.into(),
            _ => self.set(setting.key, value),
        }
        Ok(())
    }

    fn leave_out(&mut self, name: &str, values: &[String], line: &str) {
        let known = LEFT_OUT.iter().find(|(known, _)| *known == name).map(|(_, why)| *why);
        let why = known.unwrap_or("no equivalent setting");
        let evicts = name == "maxmemory-policy" && !values.concat().eq_ignore_ascii_case("noeviction");
        if evicts || WARN_IF_LEFT_OUT.contains(&name) {
            self.warnings.push(format!(
                "`{name}` is not carried over: {}",
                known.unwrap_or("Weir has no such setting")
            ));
        } else if let Some(key) = nearest_key(name, 1).filter(|key| *key != name) {
            self.warnings.push(format!("`{name}` is not carried over: did you mean `{key}`?"));
        }
        // TOML allows no control characters in comments.
        self.lines.push(Line::Comment(format!("{}: {why}", line.replace(char::is_control, " "))));
    }

    /// As in Redis, the last value wins.
    fn set(&mut self, key: &'static str, value: Value) {
        self.lines.retain(|line| !matches!(line, Line::Setting(known, _) if *known == key));
        self.lines.push(Line::Setting(key, value));
    }

    fn get(&self, key: &str) -> Option<&Value> {
        self.lines.iter().find_map(|line| match line {
            Line::Setting(known, value) if *known == key => Some(value),
            _ => None,
        })
    }

    /// Applies the rules that involve several directives and checks the result.
    fn finish(mut self) -> Translation {
        // Replication and cluster messages share one port, so either directive turns TLS on.
        if self.tls_replication {
            self.set("tls-cluster", true.into());
        }
        // `port 0` is how Redis is told to accept only TLS.
        if let (Some(Value::Integer(0)), Some(tls_port)) = (self.get("port"), self.get("tls-port").cloned()) {
            self.set("port", tls_port);
        }
        if let Some(mode @ ("everysec" | "os")) = self.get("durability").and_then(Value::as_str) {
            self.warnings.push(format!(
                "appendfsync became durability = \"{mode}\", which can lose acknowledged writes when \
                 a majority of a shard's replicas lose power and cannot be changed later; delete that \
                 line to keep the default, \"always\""
            ));
        }
        let render = |line: &Line| match line {
            Line::Setting(key, value) => format!("{key} = {value}\n"),
            Line::Comment(text) => format!("# {text}\n"),
        };
        let mut toml: String = self.lines.iter().map(render).collect();
        match Config::load(&Sources { file: Some(("output".into(), toml.clone())), ..Sources::default() }) {
            Ok(config) => self.warnings.extend(config.warnings),
            Err(error) => self.warnings.push(format!("a node will not start until this is fixed: {error}")),
        }
        for warning in &self.warnings {
            toml.push_str(&format!("# warning: {}\n", warning.replace(char::is_control, " ")));
        }
        Translation { toml, warnings: self.warnings }
    }
}

/// The setting and value that a directive stands for.
fn meaning(name: &str, values: &[String]) -> Option<(Setting, String)> {
    let first = values.first().map_or_else(String::new, |value| value.to_ascii_lowercase());
    let all = values.join(" ");
    let (key, value) = match (name, &*first) {
        ("appendfsync", "no") => ("durability", "os".to_owned()),
        ("appendfsync", _) => ("durability", all),
        ("auto-aof-rewrite-min-size", _) => ("snapshot-log-bytes", all),
        // The stock file's address list is Weir's default.
        ("bind", _) if all == "127.0.0.1 -::1" => ("bind", first),
        ("bind", _) => ("bind", all.replace("::*", "::").replace('*', "0.0.0.0")),
        ("cluster-announce-ip" | "cluster-announce-hostname", "") => return None,
        ("cluster-announce-ip" | "cluster-announce-hostname", _) => ("advertise", first),
        ("client-output-buffer-limit", class) => match (class, values.get(1)?.as_str()) {
            (_, "0") => return None,
            ("normal", _) => ("client-output-buffer-limit", first_size(&values[1..])),
            ("pubsub", _) => ("pubsub-output-buffer-limit", first_size(&values[1..])),
            _ => return None,
        },
        ("loglevel", "nothing") => ("log", "error".to_owned()),
        ("loglevel", _) => ("log", all),
        ("lua-time-limit", _) => ("busy-reply-threshold", all),
        ("tls-replication", _) => ("tls-cluster", all),
        _ if LEFT_OUT.iter().any(|(known, _)| *known == name) => return None,
        _ => (name, all),
    };
    Some((manual().into_iter().find(|setting| setting.key == key)?, value))
}

/// The first word, with the next one if that is its unit.
fn first_size(words: &[String]) -> String {
    let has_unit = words.get(1).is_some_and(|word| word.starts_with(char::is_alphabetic));
    words[..=usize::from(has_unit)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{Config, Durability};
    use crate::sources::Sources;

    const FILE: &str = "
# A file as people have it.
bind 127.0.0.1 -::1
port 6379
protected-mode yes
tcp-backlog 511
timeout 0
save 900 1
save 300 10
save 60 10000
dir /var/lib/redis
requirepass \"a b\\\"c\"
maxmemory 2gb
maxmemory-policy noeviction
appendonly yes
appendfsync everysec
auto-aof-rewrite-percentage 100
auto-aof-rewrite-min-size 64mb
client-output-buffer-limit normal 0 0 0
client-output-buffer-limit pubsub 32mb 8mb 60
stream-node-max-bytes 4kb
Slowlog-Log-Slower-Than -1
maxclients 100
maxclients 200
";

    #[test]
    fn a_redis_conf_becomes_settings_and_says_what_it_leaves_out() {
        let settings = translate(FILE).unwrap();
        let file = Some(("weir.toml".into(), settings.clone()));
        let config = Config::load(&Sources { file, ..Sources::default() }).unwrap();
        assert_eq!((&*config.bind, config.port, config.maxmemory), ("127.0.0.1", 6379, 2 << 30));
        assert_eq!((config.durability, config.snapshot_log_bytes), (Durability::EverySec, 64 << 20));
        assert_eq!((config.requirepass.get(), config.maxclients), ("a b\"c", 200));
        assert_eq!((config.pubsub_output_buffer_limit, config.stream_node_max_bytes), (32 << 20, 4096));
        assert_eq!(config.slowlog_log_slower_than, -1);
        for line in [
            "# save 900 1: snapshots are triggered by snapshot-log-bytes",
            "# appendonly yes: always on: every write goes to the write-ahead log",
            "# tcp-backlog 511: no equivalent setting",
            "# dir /var/lib/redis: give each node its own data directory with --dir",
        ] {
            assert!(settings.lines().any(|found| found == line), "{line}\n{settings}");
        }
    }

    #[test]
    fn access_control_is_never_dropped_silently() {
        for text in ["\u{feff}requirepass x", "# comment\rrequirepass x\r", "requirepass x # comment"] {
            assert_eq!(translate(text).unwrap(), "requirepass = \"x\"\n");
        }
        for text in
            ["requirepass = x", "requirepass=x", "requirepass\u{a0}x", "requirepass a b", "requirepass"]
        {
            assert!(translate(text).is_err(), "{text}");
        }
        for text in ["user default on >x", "aclfile users.acl", "include auth.conf", "requirepas x"] {
            assert_eq!(translate_with_warnings(text).unwrap().warnings.len(), 1, "{text}");
        }
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_number() {
        let refused = |text| translate(text).unwrap_err().0;
        assert_eq!(refused("port 1\nrequirepass \"open"), "redis.conf line 2: unbalanced quotes");
        assert_eq!(
            refused("maxclients many"),
            "redis.conf line 1: `many` is not a valid value for maxclients"
        );
    }
}
