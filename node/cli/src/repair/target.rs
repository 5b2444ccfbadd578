//! The stream and group that the arguments name.

use crate::endpoint::Endpoint;
use crate::link::{self, Link};
use clap::ArgMatches;
use weir_admin::dlq::{Command, Connection, Policy, UnexpectedReply};
use weir_admin::repair::Settings;
use weir_admin::{Name, TOOL_NAME};
use weir_client::{FromValue, GroupInfo};

const PERMISSIONS: &str = "\"Access\" in docs/console.md lists the ACL rules for each command";

pub(super) struct Target {
    pub(super) link: Link,
    pub(super) stream: Name,
    /// Empty for a subcommand that takes no group.
    pub(super) group: Name,
}

impl Target {
    pub(super) async fn connect(matches: &ArgMatches) -> anyhow::Result<Target> {
        let (endpoint, database) = Endpoint::with_database(matches)?;
        let name = |id: &str| matches.try_get_one::<Name>(id).ok().flatten().cloned().unwrap_or_default();
        let link = Link::connect(endpoint, database.unwrap_or(0), TOOL_NAME, PERMISSIONS).await?;
        Ok(Target { link, stream: name("stream"), group: name("group") })
    }

    /// The names of all groups of the stream.
    pub(super) async fn groups(&mut self) -> anyhow::Result<Vec<Name>> {
        let groups: Vec<GroupInfo> = self.query(link::read("XINFO GROUPS", &self.stream, [])).await?;
        Ok(groups.iter().map(|group| group.name[..].into()).collect())
    }

    /// Every setting is off if the group has no policy, or the cluster is too old for one.
    pub(super) async fn policy(&mut self, group: &Name) -> anyhow::Result<Policy> {
        match self.link.call(Settings::command(&self.stream, Some(group))).await {
            Err(error) if Link::error_kind(&error).is_unsupported() => Ok(Policy::default()),
            reply => Ok(Policy::parse(&reply?)?.unwrap_or_default()),
        }
    }

    pub(super) async fn query<T: FromValue>(&mut self, command: Command) -> anyhow::Result<T> {
        Ok(T::from_value(self.link.call(command).await?).map_err(|_| UnexpectedReply)?)
    }

    /// A command line to paste into a shell. It has the database, but not the URL, which may contain a password.
    pub(super) fn suggestion(&self, subcommand: &str, names: &[&Name], flags: &str) -> String {
        let mut words = vec![format!("weir {subcommand}")];
        words.extend(names.iter().map(|name| shell_word(name)));
        words.extend((!flags.is_empty()).then(|| flags.to_owned()));
        words.extend((self.link.database != 0).then(|| format!("--db {}", self.link.database)));
        words.join(" ")
    }
}

/// Quotes a name, so that neither a shell nor the parser of flags acts on it.
fn shell_word(name: &Name) -> String {
    let text = name.to_string().replace('\'', r"\x27");
    let is_plain =
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || ":_-./@".contains(c));
    match text.strip_prefix('-') {
        Some(rest) => format!(r"'\x2d{rest}'"),
        None if is_plain => text,
        None => format!("'{text}'"),
    }
}
