//! Checks commands against a user's ACL rules.
//!
//! The cluster map stores the rules as text. Each node compiles them against the command table of its own build.

use super::user::{KeyPattern, Selector, User};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use weir_command::table::{self, KeyUse, Keys, NO_AUTH, Row};
use weir_command::{Request, facts};
use weir_stream::glob;

/// A user with compiled rules. The value is immutable: when the user changes, a new one is built.
#[derive(Debug)]
pub struct Checked {
    /// The user's name.
    pub name: Bytes,
    /// The user as stored in the cluster map.
    pub user: User,
    selectors: Vec<CompiledSelector>,
    may_all: bool,
}

/// The rules of one selector, compiled for fast checks.
#[derive(Debug)]
struct CompiledSelector {
    all_keys: bool,
    keys: Vec<KeyPattern>,
    all_channels: bool,
    channels: Vec<Vec<u8>>,
    /// Whether each command is allowed, indexed by the command's position in [`ALL`].
    commands: Vec<bool>,
    /// For commands that are not allowed in general, the first arguments with which they are allowed, as in
    /// `+select|0`. The key is the command's position in [`ALL`].
    first_arguments: BTreeMap<usize, Vec<String>>,
}

/// The part of a command for which the user lacks permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denied {
    /// The user may not run the command at all.
    Command,
    /// The user may not access the key at this argument position.
    Key(usize),
    /// The user may not access the channel at this argument position.
    Channel(usize),
}

/// The permissions that a command needs on a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need {
    /// The reply contains the key's value, or information derived from it.
    pub read: bool,
    /// The command modifies the key.
    pub write: bool,
}

impl Checked {
    /// Compiles the rules of a user.
    pub fn new(name: Bytes, user: User) -> Checked {
        let selectors: Vec<CompiledSelector> =
            std::iter::once(&user.root).chain(&user.selectors).map(CompiledSelector::new).collect();
        let may_all = selectors.iter().any(CompiledSelector::may_all);
        Checked { name, user, selectors, may_all }
    }

    /// Whether the user may use every command, key and channel, so that checks can be skipped.
    pub fn may_all(&self) -> bool {
        self.may_all
    }

    /// Whether the user may run the command `row`, whatever its keys and channels.
    #[doc(hidden)]
    pub fn may_run(&self, row: &'static Row) -> bool {
        self.selectors.iter().any(|selector| selector.may_run(row, &[]))
    }

    /// Whether the user may access the channel `name`. With `is_pattern`, `name` is a subscription pattern, which must
    /// equal one of the user's channel patterns.
    pub fn may_hear(&self, name: &[u8], is_pattern: bool) -> bool {
        self.selectors.iter().any(|selector| selector.all_channels || selector.may_hear(name, is_pattern))
    }

    /// Whether any of the user's key patterns allows reading `key`.
    pub fn may_read_key(&self, key: &[u8]) -> bool {
        self.selectors.iter().any(|selector| {
            selector.all_keys
                || selector.keys.iter().any(|keys| keys.read && glob::fits_key(&keys.pattern, key))
        })
    }

    /// Returns the key patterns that limit what the user may read with the command `row`. This is for commands that
    /// read keys without naming them. `None` means that all keys are allowed.
    pub fn readable_keys(&self, row: &'static Row) -> Option<Vec<&[u8]>> {
        let mut patterns = Vec::new();
        for selector in self.selectors.iter().filter(|selector| selector.may_run(row, &[])) {
            if selector.all_keys {
                return None;
            }
            patterns.extend(selector.keys.iter().filter(|keys| keys.read).map(|keys| &keys.pattern[..]));
        }
        Some(patterns)
    }

    /// Checks that the user may run the command `row` with these arguments. One selector must allow all of it.
    ///
    /// # Errors
    /// The permission that is missing. As in Redis, the error comes from the selector that passed the most checks.
    pub fn check(&self, row: &'static Row, args: &[Bytes]) -> Result<(), Denied> {
        if self.may_all {
            return Ok(());
        }
        let mut denied = Denied::Command;
        for selector in &self.selectors {
            match selector.check(row, args) {
                Ok(()) => return Ok(()),
                Err(further) => denied = denied.max(further),
            }
        }
        if facts::SESSION_COMMANDS.contains(&row.name) { Ok(()) } else { Err(denied) }
    }
}

/// Removes the operator commands from `commands`, unless the selector names them or may run ACL SETUSER.
///
/// Rules such as `+@all -acl -shutdown` may have been written before the `WEIR` command existed, and must not let a
/// user remove nodes. A category therefore grants the operator commands only to a user who could obtain them anyway
/// through ACL SETUSER.
fn restrict_operator_commands(selector: &Selector, commands: &mut [bool]) {
    if ALL.iter().zip(&*commands).any(|(row, allowed)| *allowed && row.name == "acl|setuser") {
        return;
    }
    let named = |name: &str| selector.rules.iter().any(|rule| rule.strip_prefix('+') == Some(name));
    for (row, allowed) in ALL.iter().zip(commands) {
        *allowed &= !facts::OPERATOR_COMMANDS.contains(&row.name) || named("weir") || named(row.name);
    }
}

impl CompiledSelector {
    fn new(selector: &Selector) -> CompiledSelector {
        let mut commands = vec![selector.all_commands; ALL.len()];
        let mut first_arguments: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        for rule in &selector.rules {
            let allow = rule.starts_with('+');
            let name = &rule[1..];
            // A rule for a category applies to all commands in it, and a rule for a command to all its subcommands.
            let meant = |row: &Row| match name.starts_with('@') {
                true => row.categories().contains(&name),
                false => row.name == name,
            };
            for (at, row) in ALL.iter().enumerate() {
                if !meant(row) {
                    continue;
                }
                // In `ALL`, a command's subcommands directly follow it.
                let end = at + 1 + row.subs.len();
                commands[at..end].fill(allow);
                first_arguments.retain(|number, _| !(at..end).contains(number));
            }
            if allow
                && let Some((command, first)) = name.split_once('|')
                && let Some(at) = ALL.iter().position(|row| row.name == command && row.subs.is_empty())
            {
                first_arguments.entry(at).or_default().push(first.to_owned());
            }
        }
        restrict_operator_commands(selector, &mut commands);
        CompiledSelector {
            all_keys: selector.all_keys,
            keys: selector.keys.clone(),
            all_channels: selector.all_channels,
            channels: selector.channels.clone(),
            commands,
            first_arguments,
        }
    }

    fn may_all(&self) -> bool {
        self.all_keys && self.all_channels && self.commands.iter().all(|may| *may)
    }

    fn check(&self, row: &'static Row, args: &[Bytes]) -> Result<(), Denied> {
        let has_action = |action: &[u8]| args.get(2).is_some_and(|word| word.eq_ignore_ascii_case(action));
        // The reply of WEIR STATUS includes that of WEIR STANDBY STATUS, so permission for the first implies the
        // second.
        let is_part_of_status = || {
            row.name == "weir|standby"
                && has_action(b"STATUS")
                && table::find_full(b"weir|status").is_some_and(|status| self.may_run(status, &[]))
        };
        if !row.is(NO_AUTH) && !self.may_run(row, args) && !is_part_of_status() {
            return Err(Denied::Command);
        }
        // These commands can read or write any key without naming it, so they need access to all keys.
        let copies_keys = || match row.name {
            "weir|export" | "weir|load" => true,
            // A new `plain-database` changes which keys every application sees.
            "weir|backup" => has_action(b"START") || has_action(b"SETTINGS"),
            "weir|standby" => !has_action(b"STATUS"),
            _ => false,
        };
        if !self.all_keys && copies_keys() {
            return Err(Denied::Command);
        }
        if !self.all_keys && row.has_keys() {
            for (ordinal, at) in row.key_positions(args).enumerate() {
                if !self.may_access_key(&args[at], need(row, args, ordinal)) {
                    return Err(Denied::Key(at));
                }
            }
            if let Some(at) = read_by_pattern(row, args) {
                return Err(Denied::Key(at));
            }
        }
        if !self.all_channels {
            for (at, is_pattern) in channels(row, args) {
                if !self.may_hear(&args[at], is_pattern) {
                    return Err(Denied::Channel(at));
                }
            }
        }
        Ok(())
    }

    fn may_run(&self, row: &'static Row, args: &[Bytes]) -> bool {
        let number = number_of(row);
        let by_first_argument = || {
            let allowed = self.first_arguments.get(&number)?;
            Some(
                allowed
                    .iter()
                    .any(|first| args.get(1).is_some_and(|arg| arg.eq_ignore_ascii_case(first.as_bytes()))),
            )
        };
        self.commands.get(number).copied().unwrap_or(false) || by_first_argument().unwrap_or(false)
    }

    fn may_access_key(&self, key: &[u8], need: Need) -> bool {
        self.keys.iter().any(|known| {
            (known.read || !need.read) && (known.write || !need.write) && glob::fits_key(&known.pattern, key)
        })
    }

    fn may_hear(&self, channel: &[u8], is_pattern: bool) -> bool {
        self.channels.iter().any(|known| match is_pattern {
            true => known == channel,
            false => glob::fits_key(known, channel),
        })
    }
}

/// Every row of the command table. Each command is directly followed by its subcommands.
static ALL: LazyLock<Vec<&'static Row>> = LazyLock::new(|| {
    table::rows().iter().flat_map(|row| std::iter::once(*row).chain(row.subs.iter())).collect()
});

/// Maps the address of each row to its position in [`ALL`]. Rows are static and never copied, so an address identifies
/// one.
static NUMBERS: LazyLock<BTreeMap<usize, usize>> =
    LazyLock::new(|| ALL.iter().enumerate().map(|(at, row)| (address_of(row), at)).collect());

fn address_of(row: &'static Row) -> usize {
    std::ptr::from_ref(row) as usize
}

/// Returns the row's position in [`ALL`], or `usize::MAX` if the row is not in the table.
fn number_of(row: &'static Row) -> usize {
    NUMBERS.get(&address_of(row)).copied().unwrap_or(usize::MAX)
}

/// Returns the position of the first BY or GET pattern of a SORT command that contains `*`. With such a pattern, SORT
/// can read any key of its slot.
fn read_by_pattern(row: &Row, args: &[Bytes]) -> Option<usize> {
    let mut options = table::sort_options(args).filter(|_| matches!(row.name, "sort" | "sort_ro"));
    let is_pattern = |at: usize| args.get(at).is_some_and(|pattern| pattern.contains(&b'*'));
    let reads = |at: usize| ["BY", "GET"].iter().any(|word| args[at].eq_ignore_ascii_case(word.as_bytes()));
    options.find(|at| reads(*at) && is_pattern(at + 1)).map(|at| at + 1)
}

/// Returns the permissions that a command needs on one of its keys. `ordinal` counts the command's keys from 0.
///
/// Redis' key specifications decide where they exist. A command that only Weir has needs every permission that it might
/// use.
pub fn need(row: &Row, args: &[Bytes], ordinal: usize) -> Need {
    let Some(specified) = facts::of(row.name).map(|fact| &fact.keys).filter(|keys| !keys.is_empty()) else {
        // Like XADD, XSUBMIT, XSCHEDULE ADD and XSCHEDULE CANCEL need only write access. XGROUP POLICY copies entries
        // to a dead-letter stream, so it needs read access to its own stream but not to that target.
        let only_writes = matches!(
            (row.name, ordinal),
            ("xsubmit" | "xschedule|add" | "xschedule|cancel", _) | ("xgroup|policy", 1)
        );
        return Need { read: !only_writes, write: row.key_use != KeyUse::Read };
    };
    // All keys of a range share the last specification. SORT has an extra specification for the keys that its patterns
    // read, between those of its source and its destination, so its ordinals are doubled.
    let at = if row.keys == Keys::Sorted { ordinal * 2 } else { ordinal };
    let flags = &specified[at.min(specified.len() - 1)];
    let has = |flag| flags.contains(&flag);
    let mut need = Need { read: has("access"), write: has("insert") || has("update") || has("delete") };
    if row.name == "set" {
        need.read = args.iter().skip(3).any(|arg| arg.eq_ignore_ascii_case(b"GET"));
    } else if row.name == "bitfield" {
        need.write = !matches!(table::parse(args), Ok((_, Request::Read(..))));
    } else if has("variable_flags") {
        need.read = true;
    }
    need
}

/// Returns the argument positions of a command's channels, and whether each is a pattern.
fn channels(row: &Row, args: &[Bytes]) -> impl Iterator<Item = (usize, bool)> {
    let (range, is_pattern) = match row.name {
        "publish" | "spublish" => (1..2, false),
        "subscribe" | "ssubscribe" => (1..args.len(), false),
        "psubscribe" => (1..args.len(), true),
        _ => (0..0, false),
    };
    range.map(move |at| (at, is_pattern))
}

/// Whether every key in `named`, which the parser found, is also at one of the argument positions that the ACL check
/// covers.
pub fn named_keys_were_checked<'a>(
    row: &Row,
    args: &[Bytes],
    mut named: impl Iterator<Item = &'a Bytes>,
) -> bool {
    // The keys usually come in the order of their positions.
    let mut positions = row.key_positions(args);
    named.all(|key| {
        let is_key = |at: usize| args[at] == key;
        positions.any(is_key) || row.key_positions(args).any(is_key)
    })
}

/// Returns the text of a permission error, without the `NOPERM` prefix. With `names_argument`, the text includes the
/// key or channel, as in the reply of ACL DRYRUN.
pub fn refusal(denied: Denied, user: &Checked, row: &Row, args: &[Bytes], names_argument: bool) -> String {
    let name = String::from_utf8_lossy(&user.name);
    let at = |at: usize| String::from_utf8_lossy(&args[at]).into_owned();
    match denied {
        Denied::Command => format!("User {name} has no permissions to run the '{}' command", row.name),
        Denied::Key(key) if names_argument => {
            format!("User {name} has no permissions to access the '{}' key", at(key))
        }
        Denied::Key(_) => "No permissions to access a key".to_owned(),
        Denied::Channel(channel) if names_argument => {
            format!("User {name} has no permissions to access the '{}' channel", at(channel))
        }
        Denied::Channel(_) => "No permissions to access a channel".to_owned(),
    }
}
