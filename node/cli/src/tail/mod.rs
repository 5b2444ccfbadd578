//! `weir tail`. Every read starts after the last printed ID, so a retry neither skips nor repeats an entry.

pub(crate) mod format;

use crate::endpoint::{self, Endpoint};
use crate::flags::{self, option, switch};
use crate::terminal::{key_name, note, output_closed, printable, try_print};
use crate::times;
use anyhow::{anyhow, bail};
use clap::{Arg, ArgMatches, Command, value_parser};
use format::Format;
use std::io::IsTerminal;
use std::time::Duration;
use weir_admin::Name;
use weir_client::{Client, Entry, EntryId, Error};
use weir_env::time::sleep;

const HELP: &str = "Examples:
  weir tail orders                               # the last 10 entries, then new ones until Ctrl-C
  weir tail orders -n 100 --no-follow
  weir tail orders --from 1700000000000-0        # start at an ID, or at a time in Unix milliseconds
  weir tail orders --from 2026-03-01T09:30:00Z
  weir tail celery --db 1
  weir tail orders --json --full | jq '.fields | from_entries'

Only reads the stream: consumer groups are not affected.";

const PAGE_ENTRIES_MAX: u64 = 1000;
const PAGE_BYTES: u64 = 1 << 20;
/// Short, because a node that stops responding is noticed only after this time.
const BLOCK: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The time limit of one read, with its retries.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn command() -> Command {
    let stream = Arg::new("stream").value_name("STREAM").required(true).value_parser(value_parser!(Name));
    Command::new("tail")
        .about("Print the last entries of a stream, and follow it")
        .args([
            stream.help(r"Stream key; \xNN is a byte, and \\ a backslash"),
            option("count", "N", "Start with the last N entries")
                .short('n')
                .value_parser(value_parser!(u64))
                .default_value("10"),
            option("from", "ID|TIME", "Start at this entry or time instead; 0 is the beginning")
                .value_parser(times::first_id)
                .conflicts_with("count"),
            switch("no-follow", "Exit at the end of the stream"),
            switch("follow", "Wait for new entries, which is the default")
                .short('f')
                .conflicts_with("no-follow"),
            switch("time", "Show the time in each ID, which is the default on a terminal"),
            switch("full", "Do not cut fields and values after 256 bytes"),
            flags::database("Database of the stream [default: that of the URL, or 0]"),
            switch("json", "Print each entry as one line of JSON"),
        ])
        .args(endpoint::flags())
        .after_help(HELP)
}

pub(crate) async fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let (endpoint, database) = Endpoint::with_database(matches)?;
    let options = endpoint.client_options().name("weir-tail").timeout(READ_TIMEOUT);
    let tail = Tail {
        client: crate::database::connect(endpoint, database.unwrap_or(0), options).await?,
        key: matches.get_one::<Name>("stream").cloned().unwrap_or_default().0,
        follow: !matches.get_flag("no-follow"),
        with_time: matches.get_flag("time") || std::io::stdout().is_terminal() && !matches.get_flag("json"),
        format: Format { json: matches.get_flag("json"), full: matches.get_flag("full") },
    };
    let from = matches.get_one::<weir_types::EntryId>("from").map(|id| EntryId::new(id.ms, id.seq));
    tokio::select! {
        biased;
        result = tail.run(from, matches.get_one("count").copied().unwrap_or(0)) => result,
        () = output_closed() => Ok(()),
    }
}

struct Tail {
    client: Client,
    key: Vec<u8>,
    follow: bool,
    with_time: bool,
    format: Format,
}

impl Tail {
    async fn run(&self, from: Option<EntryId>, count: u64) -> anyhow::Result<()> {
        let last = self.page_back(EntryId::MAX, 1).await?.first().map(|entry| entry.id);
        if last.is_none() {
            self.check_exists().await?;
        }
        let mut after = match (from, last) {
            (Some(from), _) => previous(from),
            (None, Some(last)) => self.step_back(last, count).await?,
            (None, None) => EntryId::MIN,
        };
        let end = if self.follow { EntryId::MAX } else { last.unwrap_or_default() };
        // `--from` may name an ID that the stream has not reached yet.
        let mut was_reached = last.is_some_and(|last| after <= last);
        while after < end {
            let entries = self.retry(|| self.page_after(after)).await?;
            if entries.is_empty() && !self.follow {
                break;
            }
            if !entries.is_empty() {
                was_reached = true;
            } else if was_reached && self.has_restarted(after).await {
                note(&format!("{} was deleted or reset: following it from its start", key_name(&self.key)));
                (after, was_reached) = (EntryId::MIN, false);
            }
            let wanted = entries.iter().take_while(|entry| entry.id <= end);
            let lines = wanted
                .map(|entry| self.format.line(entry.id.to_string(), &entry.fields, self.with_time))
                .collect::<anyhow::Result<Vec<_>>>()?;
            if !lines.is_empty() && !try_print(&lines.join("\n"))? {
                break;
            }
            after = entries.last().map_or(after, |entry| entry.id);
        }
        Ok(())
    }

    /// Whether the stream is gone, or its last ID has fallen below one that it had `reached`.
    async fn has_restarted(&self, reached: EntryId) -> bool {
        match self.client.xinfo_stream(&self.key).await {
            Ok(info) => info.last_id < reached,
            Err(error) => is_missing(&error),
        }
    }

    async fn check_exists(&self) -> anyhow::Result<()> {
        let info = self.client.xinfo_stream(&self.key).await;
        if info.is_err_and(|error| is_missing(&error)) {
            let key = key_name(&self.key);
            if !self.follow {
                bail!("{key} does not exist: check --db, or list the streams with `weir streams`");
            }
            note(&format!("{key} does not exist: waiting for its first entry"));
        }
        Ok(())
    }

    /// The ID after which the `count` entries up to `last` follow.
    async fn step_back(&self, last: EntryId, mut count: u64) -> anyhow::Result<EntryId> {
        // XREVRANGE has no limit on bytes, so pages grow only while they are small.
        let (mut after, mut page_entries) = (last, 1);
        while count > 0 {
            let page = self.page_back(after, page_entries.min(count)).await?;
            let Some(oldest) = page.last() else { break };
            (after, count) = (previous(oldest.id), count.saturating_sub(page.len() as u64));
            let fields = page.iter().flat_map(|entry| &entry.fields);
            let bytes: usize = fields.map(|(field, value)| field.len() + value.len()).sum();
            page_entries =
                if (bytes as u64) < PAGE_BYTES { (page_entries * 2).min(PAGE_ENTRIES_MAX) } else { 1 };
        }
        Ok(after)
    }

    async fn page_back(&self, end: EntryId, count: u64) -> anyhow::Result<Vec<Entry>> {
        self.retry(|| self.client.xrevrange(&self.key, end, EntryId::MIN).count(count)).await
    }

    async fn page_after(&self, after: EntryId) -> Result<Vec<Entry>, Error> {
        let read = self.client.xread().after(&self.key, after).count(PAGE_ENTRIES_MAX).maxsize(PAGE_BYTES);
        let mut streams = if self.follow { read.block(BLOCK) } else { read }.await?;
        Ok(streams.0.pop().map(|(_, entries)| entries).unwrap_or_default())
    }

    /// While following, outlasts an outage of any length.
    async fn retry<T, F>(&self, read: impl Fn() -> F) -> anyhow::Result<T>
    where
        F: IntoFuture<Output = Result<T, Error>>,
    {
        let mut is_reported = false;
        loop {
            match read().await {
                Err(error) if self.follow && error.is_passing() => {
                    if !std::mem::replace(&mut is_reported, true) {
                        note(&format!("retrying: {}", printable(error.to_string().as_bytes())));
                    }
                    sleep(RETRY_PAUSE).await;
                }
                result => return result.map_err(|error| self.explain(error)),
            }
        }
    }

    fn explain(&self, error: Error) -> anyhow::Error {
        let key = key_name(&self.key);
        match error.server().map(|error| error.code()) {
            Some("WRONGTYPE") => anyhow!("{key} is not a stream: `weir streams` lists the streams"),
            Some("NOPERM") => anyhow!("{error}: grant it with ACL SETUSER name +xread +xrevrange %R~{key}"),
            _ => error.into(),
        }
    }
}

fn is_missing(error: &Error) -> bool {
    error.server().is_some_and(|error| error.message() == "no such key")
}

/// Saturates at `0-0`, which no entry has.
fn previous(id: EntryId) -> EntryId {
    let before = weir_stream::EntryId::new(id.ms, id.seq).prev();
    before.map_or(EntryId::MIN, |id| EntryId::new(id.ms, id.seq))
}
