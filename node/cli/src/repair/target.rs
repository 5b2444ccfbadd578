//! The stream and group that the arguments name.

use crate::endpoint::Endpoint;
use crate::link::Link;
use clap::ArgMatches;
use weir_admin::{Name, TOOL_NAME};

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
}
