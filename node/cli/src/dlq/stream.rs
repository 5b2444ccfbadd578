//! The dead-letter stream and the filter that the flags name.

use super::sources;
use crate::endpoint::Endpoint;
use crate::link::Link;
use crate::progress::{Meter, PROGRESS_AFTER};
use crate::terminal::{key_name, note};
use anyhow::bail;
use bytes::Bytes;
use clap::ArgMatches;
use indicatif::HumanCount;
use std::time::Duration;
use weir_admin::Name;
use weir_admin::dlq::{
    ContentFilter, Filter, Letter, Policy, Report, Scan, Wait, default_key, is_callback_group,
    keep_for_callbacks,
};
use weir_env::time::Instant;

const PERMISSIONS: &str = "listing needs +@read, purging also +xdel, and replaying also +eval +xnack +xadd \
                           +xgroup|replay, on both the dead-letter and the source stream";
/// The most groups whose policies are read for a hint.
const HINT_GROUPS_MAX: usize = 20;

pub(super) struct DeadLetters {
    pub(super) link: Link,
    pub(super) key: Bytes,
    pub(super) database: u8,
    pub(super) filter: Filter,
    pub(super) cancels_callbacks: bool,
    contents: ContentFilter,
    endpoint: Endpoint,
}

impl DeadLetters {
    /// `database` overrides the flags.
    pub(super) async fn connect(matches: &ArgMatches, database: Option<u8>) -> anyhow::Result<DeadLetters> {
        let (endpoint, given) = Endpoint::with_database(matches)?;
        let database = database.or(given).unwrap_or(0);
        let name = |flag| matches.get_one::<Name>(flag).map(|name| Bytes::from(name.0.clone()));
        let filter = Filter {
            ids: matches.get_many("id").map(|ids| ids.copied().collect()),
            first: matches.get_one("from").copied(),
            last: matches.get_one("to").copied(),
            stream: name("stream"),
            group: name("group"),
        };
        if filter.first.zip(filter.last).is_some_and(|(first, last)| first > last) {
            bail!("--from is after --to: swap them");
        }
        if name("error").is_some_and(|text| text.is_empty()) {
            bail!("--error is empty: pass a part of the error text");
        }
        let contents = ContentFilter::new(name("ordering-key"), name("error"));
        let link = Link::connect(endpoint.clone(), database, "weir-dlq", PERMISSIONS).await?;
        let key = name("key").unwrap_or_default();
        Ok(DeadLetters { link, key, database, filter, cancels_callbacks: false, contents, endpoint })
    }

    /// Fails if the key does not exist and no queue would create it. Passes if that cannot be checked, as for a user
    /// who may not list streams.
    pub(super) async fn require_queue(&mut self) -> anyhow::Result<()> {
        if !self.link.client.exists([&self.key]).await.is_ok_and(|count| count == 0) {
            return Ok(());
        }
        let search = Box::pin(sources::may_exist(self.endpoint.clone(), &mut self.link, &self.key));
        if search.await.unwrap_or(true) {
            return Ok(());
        }
        bail!(
            "{} does not exist in database {}, and no stream that you may read there sends dead letters to it: \
             check the key and --db with `weir dlq list`",
            key_name(&self.key),
            self.database
        )
    }

    /// `activity` names the pass in its progress.
    pub(super) async fn start(&mut self, activity: &'static str) -> anyhow::Result<Pass> {
        let scan = self.scan().await?;
        Ok(Pass {
            scan,
            activity,
            letters: 0,
            total: None,
            wait: None,
            reading: Duration::ZERO,
            started: Instant::now(),
            meter: None,
        })
    }

    /// Reads the letters of `pass` again, but none that were written since it started.
    pub(super) async fn rewind(&mut self, pass: &mut Pass) -> anyhow::Result<()> {
        self.filter.last = Some(pass.scan.end());
        (pass.scan, pass.reading) = (self.scan().await?, Duration::ZERO);
        Ok(())
    }

    /// Calls [`keep_for_callbacks`], unless `--force` was given.
    pub(super) async fn spare_callbacks(
        &mut self,
        page: &mut Vec<Letter>,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        if !self.cancels_callbacks {
            keep_for_callbacks(&mut self.link, &self.key, page, report).await?;
        }
        Ok(())
    }

    async fn scan(&mut self) -> anyhow::Result<Scan> {
        let scan = Scan::start(&mut self.link, self.key.clone(), self.filter.clone()).await?;
        Ok(scan.matching(self.contents.clone()))
    }

    /// Says why a pass found nothing. A missing key is no error, because the first letter creates it.
    ///
    /// # Errors
    /// The key is that of a source stream.
    pub(super) async fn explain_none(&mut self, pass: Pass) -> anyhow::Result<()> {
        let (key, scan) = (key_name(&self.key), pass.scan);
        if self.link.client.exists([&self.key]).await.is_ok_and(|count| count == 0) {
            note(&format!("{key} does not exist: it has had no letter yet, or the key or --db is wrong"));
            return Ok(());
        }
        // A stream with letters is a dead-letter stream, even if its own groups have another one.
        if scan.examined == scan.other_entries && !self.starts_with_letter().await? {
            let hints = self.target_hints().await;
            if !hints.is_empty() {
                bail!(
                    "{key} is a source stream, so pass its dead-letter stream instead: {}",
                    hints.join("; ")
                );
            }
        }
        if scan.other_entries > 0 {
            note(&format!("{key} has entries that are not dead letters: {}", HumanCount(scan.other_entries)));
        }
        if scan.unkeyed() > 0 {
            note(&format!(
                "--key skips the letters of groups without a key field: {}",
                HumanCount(scan.unkeyed())
            ));
        }
        Ok(())
    }

    async fn starts_with_letter(&mut self) -> anyhow::Result<bool> {
        let mut scan = Scan::start(&mut self.link, self.key.clone(), Filter::default()).await?;
        Ok(scan.next_page(&mut self.link, 1).await?.is_some_and(|page| !page.is_empty()))
    }

    /// Says where this stream's own dead letters go. Empty if that is nowhere, or if it is a dead-letter stream itself.
    async fn target_hints(&self) -> Vec<String> {
        let (client, mut hints) = (&self.link.client, Vec::new());
        let groups = client.xinfo_groups(&self.key).await.unwrap_or_default();
        if self.key.ends_with(b":dead") || groups.iter().any(|group| is_callback_group(&group.name)) {
            return hints;
        }
        for group in groups.iter().take(HINT_GROUPS_MAX) {
            let reply = client.raw("XINFO POLICY").key(&self.key).arg(&group.name).is_read().query().await;
            let policy = reply.ok().and_then(|reply| Policy::parse(&reply).ok().flatten());
            match policy.and_then(|policy| policy.dead_letter) {
                Some(Name(target)) if target == self.key => return Vec::new(),
                Some(Name(target)) => {
                    hints.push(format!(
                        "the dead letters of group {} are in {}",
                        key_name(&group.name),
                        key_name(&target)
                    ));
                }
                None => {}
            }
        }
        let default = Bytes::from(default_key(&self.key));
        if hints.is_empty() && client.exists([&default]).await.is_ok_and(|count| count > 0) {
            hints.push(format!("its dead letters are in {}", key_name(&default)));
        }
        hints
    }
}

/// A scan that shows its progress.
pub(super) struct Pass {
    scan: Scan,
    activity: &'static str,
    /// The matching letters so far.
    pub(super) letters: u64,
    /// The number that an earlier pass found.
    pub(super) total: Option<u64>,
    /// Why a replay has letters left over.
    pub(super) wait: Option<Wait>,
    /// The time spent reading pages.
    pub(super) reading: Duration,
    started: Instant,
    meter: Option<Meter>,
}

impl Pass {
    /// The next page that has a matching letter.
    pub(super) async fn next(&mut self, link: &mut Link) -> anyhow::Result<Option<Vec<Letter>>> {
        let page = self.read(link).await?;
        match &page {
            Some(letters) => self.letters += letters.len() as u64,
            None => self.hide_progress(),
        }
        Ok(page)
    }

    /// The same, but the caller counts the letters and hides the progress.
    pub(super) async fn read(&mut self, link: &mut Link) -> anyhow::Result<Option<Vec<Letter>>> {
        loop {
            self.show_progress();
            let began = Instant::now();
            let page = self.scan.next_page(link, u64::MAX).await?;
            self.reading += began.elapsed();
            match page {
                Some(letters) if letters.is_empty() => {}
                page => return Ok(page),
            }
        }
    }

    pub(super) fn show_progress(&mut self) {
        if self.started.elapsed() >= PROGRESS_AFTER {
            let (activity, letters) = (self.activity, HumanCount(self.letters));
            let suffix = self.wait.as_ref().map(|wait| format!("; waiting for {wait}")).unwrap_or_default();
            self.meter.get_or_insert_with(|| Meter::new(0)).say(&match self.total {
                Some(total) => format!("{activity}: {letters} of {} letters{suffix}", HumanCount(total)),
                None => format!(
                    "{activity}: {letters} letters in {} entries{suffix}",
                    HumanCount(self.scan.examined)
                ),
            });
        }
    }

    /// Clears the terminal's last line for other output.
    pub(super) fn hide_progress(&mut self) {
        (self.meter, self.started) = (None, Instant::now());
    }
}
