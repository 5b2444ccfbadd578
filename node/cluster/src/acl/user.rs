//! ACL users as stored in the cluster map, and the rules that modify them.
//!
//! Applying a rule uses no clock or randomness, and consults the command table only to check that a name exists. The
//! same rules therefore produce the same user on every node.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use weir_command::facts;
use weir_command::request::acl::has_spaces;
use weir_command::table::is_command;

/// One user. The name is not part of it, but is the key under which it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// May log in.
    pub enabled: bool,
    /// Whether any password is accepted.
    pub nopass: bool,
    /// The `skip-sanitize-payload` flag. It is stored and shown as in Redis, but payloads are always checked.
    pub skip_sanitize: bool,
    /// SHA-256 of each password, 64 hex digits.
    pub passwords: Vec<String>,
    /// The user's main permissions.
    pub root: Selector,
    /// Additional, independent sets of permissions.
    pub selectors: Vec<Selector>,
}

/// A set of commands together with the keys and channels they may touch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selector {
    /// All keys.
    pub all_keys: bool,
    /// Patterns of keys.
    pub keys: Vec<KeyPattern>,
    /// All channels.
    pub all_channels: bool,
    /// Patterns of channels.
    pub channels: Vec<Vec<u8>>,
    /// Whether the rules start from all commands, including those of future versions, or from none.
    pub all_commands: bool,
    /// The rules that add and remove commands, in order: `+name`, `-name`, `+@category` or `+name|first-argument`.
    pub rules: Vec<String>,
}

/// A key pattern, and the access that it grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPattern {
    /// A glob pattern, as for KEYS.
    pub pattern: Vec<u8>,
    /// May be read.
    pub read: bool,
    /// May be changed.
    pub write: bool,
}

/// The text of an error about one rule. No function returns it; the name is kept because it was released.
#[doc(hidden)]
pub type RuleError = &'static str;

/// Why one rule of ACL SETUSER is rejected. The texts are those of Redis.
#[derive(Debug, thiserror::Error)]
enum InvalidRule {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    UnknownName,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any \
         effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    PatternAfterAllKeys,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
         effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    PatternAfterAllChannels,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    MalformedHash,
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgumentOfSubcommand,
}

/// Why the rules of an ACL SETUSER command are rejected. The texts are those of Redis.
#[derive(Debug, thiserror::Error)]
enum SetUserError {
    #[error("Error in ACL SETUSER modifier '{rule}': {reason}")]
    InvalidRule { rule: String, reason: InvalidRule },
    #[error("Unmatched parenthesis in acl selector starting at '{start}'.")]
    UnmatchedParenthesis { start: String },
}

/// SHA-256 of a password as 64 hex digits.
pub fn hash(password: &[u8]) -> String {
    hex(&Sha256::digest(password))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Compares two hashes in constant time.
pub fn same_hash(a: &str, b: &str) -> bool {
    a.len() == b.len() && a.bytes().zip(b.bytes()).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

impl User {
    /// Returns a user without any permissions.
    pub fn new() -> User {
        User {
            enabled: false,
            nopass: false,
            skip_sanitize: false,
            passwords: Vec::new(),
            root: Selector::default(),
            selectors: Vec::new(),
        }
    }

    /// Returns the initial default user, who has all permissions and no password.
    pub fn first_default() -> User {
        let root = Selector { all_keys: true, all_channels: true, all_commands: true, ..Selector::default() };
        User { enabled: true, nopass: true, root, ..User::new() }
    }

    /// Whether the user can log in with this password.
    pub fn lets_in(&self, password: &[u8]) -> bool {
        let given = hash(password);
        // Compare with every password, so that the timing does not reveal which one matched.
        let known = self.passwords.iter().fold(false, |found, known| found | same_hash(known, &given));
        self.enabled && (self.nopass || known)
    }

    /// Returns a copy of the user with all of `rules` applied.
    ///
    /// # Errors
    /// The error message of Redis, without the `ERR ` prefix.
    pub fn with_rules(&self, rules: &[&[u8]]) -> Result<User, String> {
        self.apply_all(rules).map_err(|error| error.to_string())
    }

    fn apply_all(&self, rules: &[&[u8]]) -> Result<User, SetUserError> {
        let mut user = self.clone();
        for rule in joined_selectors(rules)? {
            user.apply(&rule).map_err(|reason| SetUserError::InvalidRule {
                rule: String::from_utf8_lossy(&rule).into_owned(),
                reason,
            })?;
        }
        Ok(user)
    }

    fn apply(&mut self, rule: &[u8]) -> Result<(), InvalidRule> {
        let word = rule.to_ascii_lowercase();
        match (word.as_slice(), rule) {
            (b"", _) => {}
            (b"on", _) => self.enabled = true,
            (b"off", _) => self.enabled = false,
            (b"skip-sanitize-payload", _) => self.skip_sanitize = true,
            (b"sanitize-payload", _) => self.skip_sanitize = false,
            (b"nopass", _) => {
                self.nopass = true;
                self.passwords.clear();
            }
            (b"resetpass", _) => {
                self.nopass = false;
                self.passwords.clear();
            }
            (_, [b'>', password @ ..]) => self.add_password(hash(password)),
            (_, [b'#', hash @ ..]) => self.add_password(checked_hash(hash)?),
            (_, [b'<', password @ ..]) => self.remove_password(&hash(password))?,
            (_, [b'!', hash @ ..]) => self.remove_password(&checked_hash(hash)?)?,
            (_, [b'(', inner @ .., b')']) => {
                let mut selector = Selector::default();
                for rule in inner.split(u8::is_ascii_whitespace).filter(|rule| !rule.is_empty()) {
                    selector.apply(rule)?;
                }
                self.selectors.push(selector);
            }
            (b"clearselectors", _) => self.selectors.clear(),
            (b"reset", _) => *self = User::new(),
            _ => self.root.apply(rule)?,
        }
        Ok(())
    }

    fn add_password(&mut self, hash: String) {
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
        self.nopass = false;
    }

    fn remove_password(&mut self, hash: &str) -> Result<(), InvalidRule> {
        let at = self.passwords.iter().position(|known| known == hash).ok_or(InvalidRule::NoSuchPassword)?;
        self.passwords.remove(at);
        Ok(())
    }

    /// Returns the user's flags, such as `on` and `nopass`, in the order in which Redis lists them.
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.enabled { "on" } else { "off" }];
        flags.extend(self.nopass.then_some("nopass"));
        flags.push(if self.skip_sanitize { "skip-sanitize-payload" } else { "sanitize-payload" });
        flags
    }

    /// The rules that make this user from a new one, as ACL LIST shows them.
    pub fn describe(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for flag in self.flags() {
            out.extend_from_slice(flag.as_bytes());
            out.push(b' ');
        }
        for hash in &self.passwords {
            out.extend_from_slice(format!("#{hash} ").as_bytes());
        }
        self.root.describe(&mut out);
        for selector in &self.selectors {
            out.extend_from_slice(b" (");
            selector.describe(&mut out);
            out.push(b')');
        }
        out
    }
}

impl Default for User {
    fn default() -> Self {
        User::new()
    }
}

impl Selector {
    fn apply(&mut self, rule: &[u8]) -> Result<(), InvalidRule> {
        let word = rule.to_ascii_lowercase();
        match (word.as_slice(), rule) {
            (b"allkeys" | b"~*", _) => {
                self.all_keys = true;
                self.keys.clear();
            }
            (b"resetkeys", _) => {
                self.all_keys = false;
                self.keys.clear();
            }
            (b"allchannels" | b"&*", _) => {
                self.all_channels = true;
                self.channels.clear();
            }
            (b"resetchannels", _) => {
                self.all_channels = false;
                self.channels.clear();
            }
            (b"allcommands" | b"+@all", _) => {
                self.all_commands = true;
                self.rules.clear();
            }
            (b"nocommands" | b"-@all", _) => {
                self.all_commands = false;
                self.rules.clear();
            }
            (_, [b'~' | b'%', ..]) => self.add_keys(rule)?,
            (_, [b'&', pattern @ ..]) => self.add_channels(pattern)?,
            (_, [sign @ (b'+' | b'-'), name @ ..]) => self.add_command(*sign == b'+', name)?,
            _ => return Err(InvalidRule::Syntax),
        }
        Ok(())
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), InvalidRule> {
        if self.all_keys {
            return Err(InvalidRule::PatternAfterAllKeys);
        }
        let (access, pattern) = match rule {
            [b'~', pattern @ ..] => (&b"RW"[..], pattern),
            _ => {
                let at = rule.iter().position(|b| *b == b'~').ok_or(InvalidRule::Syntax)?;
                (&rule[1..at], &rule[at + 1..])
            }
        };
        let (read, write) = match access.to_ascii_uppercase().as_slice() {
            b"RW" | b"WR" => (true, true),
            b"R" => (true, false),
            b"W" => (false, true),
            _ => return Err(InvalidRule::Syntax),
        };
        if has_spaces(pattern) {
            return Err(InvalidRule::Syntax);
        }
        match self.keys.iter_mut().find(|known| known.pattern == pattern) {
            Some(known) => {
                known.read |= read;
                known.write |= write;
            }
            None => self.keys.push(KeyPattern { pattern: pattern.to_vec(), read, write }),
        }
        Ok(())
    }

    fn add_channels(&mut self, pattern: &[u8]) -> Result<(), InvalidRule> {
        if self.all_channels {
            return Err(InvalidRule::PatternAfterAllChannels);
        }
        if has_spaces(pattern) {
            return Err(InvalidRule::Syntax);
        }
        if !self.channels.iter().any(|known| known == pattern) {
            self.channels.push(pattern.to_vec());
        }
        Ok(())
    }

    fn add_command(&mut self, allow: bool, name: &[u8]) -> Result<(), InvalidRule> {
        let name = String::from_utf8(name.to_ascii_lowercase()).map_err(|_| InvalidRule::UnknownName)?;
        if name.starts_with('@') {
            if !facts::CATEGORIES.contains(&name.as_str()) {
                return Err(InvalidRule::UnknownName);
            }
        } else if allow && let Some((command, sub)) = name.rsplit_once('|') {
            if !is_command(command) {
                return Err(InvalidRule::UnknownName);
            }
            if command.contains('|') {
                return Err(InvalidRule::FirstArgumentOfSubcommand);
            }
            if sub.is_empty() {
                return Err(InvalidRule::Syntax);
            }
            if facts::has_subcommands(command) && !is_command(&name) {
                return Err(InvalidRule::UnknownName);
            }
        } else if !is_command(&name) {
            return Err(InvalidRule::UnknownName);
        }
        // A new rule supersedes earlier rules for the same name and for its subcommands.
        self.rules.retain(|rule| {
            let old = &rule[1..];
            old != name && !old.strip_prefix(&name).is_some_and(|rest| rest.starts_with('|'))
        });
        self.rules.push(format!("{}{name}", if allow { '+' } else { '-' }));
        Ok(())
    }

    /// `~a %R~b`, as ACL GETUSER shows it.
    pub fn describe_keys(&self) -> Vec<u8> {
        if self.all_keys {
            return b"~*".to_vec();
        }
        let one = |key: &KeyPattern| {
            let access: &[u8] = match (key.read, key.write) {
                (true, false) => b"%R~",
                (false, true) => b"%W~",
                _ => b"~",
            };
            [access, &key.pattern].concat()
        };
        self.keys.iter().map(one).collect::<Vec<_>>().join(&b' ')
    }

    /// Returns the channel patterns as ACL GETUSER shows them, such as `&a &b`.
    pub fn describe_channels(&self) -> Vec<u8> {
        if self.all_channels {
            return b"&*".to_vec();
        }
        self.channels
            .iter()
            .map(|channel| [b"&", channel.as_slice()].concat())
            .collect::<Vec<_>>()
            .join(&b' ')
    }

    /// Returns the command rules as ACL GETUSER shows them, such as `-@all +get`.
    pub fn describe_commands(&self) -> String {
        let first = if self.all_commands { "+@all" } else { "-@all" };
        std::iter::once(first).chain(self.rules.iter().map(String::as_str)).collect::<Vec<_>>().join(" ")
    }

    fn describe(&self, out: &mut Vec<u8>) {
        let keys = self.describe_keys();
        if !keys.is_empty() {
            out.extend_from_slice(&keys);
            out.push(b' ');
        }
        if !self.all_channels {
            out.extend_from_slice(b"resetchannels ");
        }
        let channels = self.describe_channels();
        if !channels.is_empty() {
            out.extend_from_slice(&channels);
            out.push(b' ');
        }
        out.extend_from_slice(self.describe_commands().as_bytes());
    }
}

fn checked_hash(hash: &[u8]) -> Result<String, InvalidRule> {
    let valid = hash.len() == 64 && hash.iter().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    if valid { Ok(String::from_utf8_lossy(hash).into_owned()) } else { Err(InvalidRule::MalformedHash) }
}

/// Joins the arguments of each parenthesized selector into one rule. Other rules are returned unchanged.
fn joined_selectors(rules: &[&[u8]]) -> Result<Vec<Vec<u8>>, SetUserError> {
    let mut joined: Vec<Vec<u8>> = Vec::with_capacity(rules.len());
    let mut open: Option<(Vec<u8>, &[u8])> = None;
    for rule in rules {
        match &mut open {
            Some((selector, _)) => {
                selector.push(b' ');
                selector.extend_from_slice(rule);
                if rule.last() == Some(&b')')
                    && let Some((selector, _)) = open.take()
                {
                    joined.push(selector);
                }
            }
            None if rule.first() == Some(&b'(') && rule.last() != Some(&b')') => {
                open = Some((rule.to_vec(), rule));
            }
            None => joined.push(rule.to_vec()),
        }
    }
    match open {
        Some((_, start)) => {
            Err(SetUserError::UnmatchedParenthesis { start: String::from_utf8_lossy(start).into_owned() })
        }
        None => Ok(joined),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(rules: &str) -> String {
        let rules: Vec<&[u8]> = rules.split(' ').map(str::as_bytes).collect();
        match User::new().with_rules(&rules) {
            Ok(user) => String::from_utf8(user.describe()).unwrap(),
            Err(error) => error,
        }
    }

    #[test]
    fn rules_are_described_as_in_redis() {
        let secret = hash(b"secret");
        for (rules, expected) in [
            ("on", "on sanitize-payload resetchannels -@all".to_owned()),
            ("on nopass ~* &* +@all", "on nopass sanitize-payload ~* &* +@all".to_owned()),
            (
                "on >secret ~a* %R~b %w~b %RW~c &ch +@read -get +Client|ID",
                format!(
                    "on #{secret} sanitize-payload ~a* ~b ~c resetchannels &ch -@all +@read -get +client|id"
                ),
            ),
            (
                "+client|id +client|list -client",
                "off sanitize-payload resetchannels -@all -client".to_owned(),
            ),
            ("+@all -@admin +@all", "off sanitize-payload resetchannels +@all".to_owned()),
            ("+get -get +get", "off sanitize-payload resetchannels -@all +get".to_owned()),
            ("+select|0", "off sanitize-payload resetchannels -@all +select|0".to_owned()),
            ("(~x +get", "Unmatched parenthesis in acl selector starting at '(~x'.".to_owned()),
            (
                "(~x +get )",
                "off sanitize-payload resetchannels -@all (~x resetchannels -@all +get)".to_owned(),
            ),
            ("~* ~a", format!("Error in ACL SETUSER modifier '~a': {}", InvalidRule::PatternAfterAllKeys)),
            ("+nosuch", format!("Error in ACL SETUSER modifier '+nosuch': {}", InvalidRule::UnknownName)),
            ("+@nosuch", format!("Error in ACL SETUSER modifier '+@nosuch': {}", InvalidRule::UnknownName)),
            (
                "+client|nosuch",
                format!("Error in ACL SETUSER modifier '+client|nosuch': {}", InvalidRule::UnknownName),
            ),
            (
                "+client|id|x",
                format!(
                    "Error in ACL SETUSER modifier '+client|id|x': {}",
                    InvalidRule::FirstArgumentOfSubcommand
                ),
            ),
            ("#abc", format!("Error in ACL SETUSER modifier '#abc': {}", InvalidRule::MalformedHash)),
            ("<abc", format!("Error in ACL SETUSER modifier '<abc': {}", InvalidRule::NoSuchPassword)),
            ("%X~a", "Error in ACL SETUSER modifier '%X~a': Syntax error".to_owned()),
            ("nonsense", "Error in ACL SETUSER modifier 'nonsense': Syntax error".to_owned()),
        ] {
            // Flags come before passwords.
            let expected = expected.replace(
                &format!("on #{secret} sanitize-payload"),
                &format!("on sanitize-payload #{secret}"),
            );
            assert_eq!(made(rules), expected, "{rules}");
        }
    }

    #[test]
    fn only_an_enabled_user_with_the_right_password_can_log_in() {
        let user = |rules: &[&[u8]]| User::new().with_rules(rules).unwrap();
        assert!(!user(&[b">a"]).lets_in(b"a"), "off");
        assert!(user(&[b"on", b">a"]).lets_in(b"a"));
        assert!(!user(&[b"on", b">a"]).lets_in(b"b"));
        assert!(user(&[b"on", b"nopass"]).lets_in(b"anything"));
        assert!(!user(&[b"on", b"nopass", b"resetpass"]).lets_in(b""));
        assert!(!user(&[b"on", b">a", b"<a"]).lets_in(b"a"));
    }
}
