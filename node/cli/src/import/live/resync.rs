//! Replaces the imported keys with those of a new full sync.

use super::ledger::{Ledger, Recorder, run_all};
use super::sync::out_of_sync;
use super::{IGNORED_FOR_REDIS_6, Replication};
use crate::import::file::Files;
use crate::import::report::{Report, counted};
use crate::import::{Request, functions};
use crate::terminal::{confirm, key_name_in, note};
use crate::transfer::{Check, Existing, LoadOptions, Loader, Name, Sink, Target, Write};
use anyhow::{Result, ensure};
use weir_stream::EntryId;
use weir_stream::transfer::{Change, Fragment};

/// The snapshots of a new sync, which have passed the checks of a first import.
pub(super) struct Resync {
    files: Files,
    replication: Replication,
    report: Report,
    ledger: Ledger,
    /// A load never lowers a stream's last ID, but a source that restarted from an older file has.
    last_ids: Vec<Write>,
    /// The imported streams that the source has created again, without their entries.
    recreated: Vec<Name>,
    /// The imported streams whose newest entries the source has not reached.
    rolled_back: Vec<Name>,
}

/// Checks the keys that the import has not written before.
struct Survey<'a> {
    imported: &'a Ledger,
    check: Check,
    recreated: Vec<Name>,
    rolled_back: Vec<Name>,
    /// The first ID and the length of the current stream.
    entries: (Option<EntryId>, u64),
    /// The number of its entries after the last one that was imported.
    newer: u64,
    /// Redis 6 does not count the entries that were ever added.
    has_counters: bool,
    last_ids: Vec<Write>,
}

impl Sink for Survey<'_> {
    async fn push(&mut self, fragment: Fragment) -> Result<()> {
        let name = (fragment.database(), fragment.key.clone());
        for change in &fragment.changes {
            let (first, length) = self.entries;
            match change {
                Change::Create(..) => (self.entries, self.newer) = ((None, 0), 0),
                Change::Block(block) => {
                    self.entries = (Some(first.unwrap_or(block.first)), length + u64::from(block.live));
                    self.newer += self.imported.seen(&name).map_or(0, |seen| block.count_after(seen.last));
                }
                Change::Stream(info) => {
                    let seen = self.imported.seen(&name);
                    // It has never removed an entry, yet lacks one that it had.
                    let lacks_first = seen.is_some_and(|seen| first.is_none_or(|first| first > seen.first));
                    if info.entries_added == length && lacks_first {
                        self.recreated.push(name.clone());
                    }
                    // Appends since the restart hide the loss from the last ID, but not from the counter.
                    let is_short = |added: u64| self.has_counters && info.entries_added < added + self.newer;
                    if seen.is_some_and(|seen| info.last_id < seen.last || is_short(seen.added)) {
                        self.rolled_back.push(name.clone());
                    }
                    let args = vec!["XSETID".into(), fragment.key.clone(), info.last_id.to_string().into()];
                    self.last_ids.push(Write { database: name.0, time_ms: 0, args });
                }
                _ => {}
            }
        }
        match self.imported.keys()?.contains(&name) {
            true => Ok(()),
            false => self.check.push(fragment).await.map_err(out_of_sync),
        }
    }
}

impl Resync {
    /// Changes nothing.
    pub(super) async fn check(
        request: &Request,
        target: &Target,
        files: Files,
        replication: Replication,
        imported: &Ledger,
    ) -> Result<Resync> {
        let check = Check::open(target, request.ignored).await.map_err(out_of_sync)?;
        let mut survey = Survey {
            imported,
            check,
            recreated: Vec::new(),
            rolled_back: Vec::new(),
            entries: (None, 0),
            newer: 0,
            has_counters: request.ignored != IGNORED_FOR_REDIS_6,
            last_ids: Vec::new(),
        };
        let (mut report, mut ledger) = (Report::new(request, 0), Ledger::default());
        files
            .feed("checking", &request.databases, &mut report, &mut Recorder(&mut ledger, &mut survey))
            .await?;
        files.ensure_disjoint(&request.databases, &report).await?;
        report.check(request)?;
        survey.check.finish().await.map_err(out_of_sync)?.decide(request.replace)?;
        let mut libraries = report.functions.compare(target).await.map_err(out_of_sync)?;
        libraries.different.retain(|name| !imported.libraries.contains(name));
        libraries.decide(request.replace)?;
        ledger.libraries.extend(report.functions.names());
        Ok(Resync {
            files,
            replication,
            report,
            ledger,
            last_ids: survey.last_ids,
            recreated: survey.recreated,
            rolled_back: survey.rolled_back,
        })
    }

    /// Asks the operator if a server has lost its data, of which the cluster may have the only copy.
    pub(super) async fn confirm_losses(&self, before: &Replication, imported: &Ledger) -> Result<()> {
        let (old, new) = (imported.keys()?, self.ledger.keys()?);
        for feed in self.replication.replays.iter().map(|replay| &replay.feed) {
            let (address, origin) = (&feed.server.address, &feed.origin);
            let served = |name: &&Name| origin.serves(&name.1);
            let (had, has) =
                (old.iter().filter(served).count() as u64, new.iter().filter(served).count() as u64);
            let earlier = || before.replays.iter().map(|replay| &replay.feed);
            let restarted =
                earlier().any(|one| one.server.address == *address && one.origin.run_id != origin.run_id);
            // This also covers a new address, and a replica whose primary restarted.
            let has_new_history =
                restarted || earlier().all(|one| one.replication_id() != feed.replication_id());
            // Clients may have written keys since a restart, also under the old names.
            let kept = old.intersection(new).filter(served).count() as u64;
            let lacks_much = kept * 2 < had || self.recreated.iter().any(|name| origin.serves(&name.1));
            let is_lost = has == 0 || restarted && origin.started_empty || has_new_history && lacks_much;
            if had == 0 || !is_lost {
                let vanished = old.difference(new).filter(|name| imported.seen(name).is_some());
                if has_new_history && let Some(name) = self.rolled_back.iter().chain(vanished).find(served) {
                    confirm_rollback(address, name).await?;
                }
                continue;
            }
            let mut event = format!("the source {address} came back empty");
            if has > 0 {
                event +=
                    &format!(" or without much of its data, and has {} now", counted(has, "key", "keys"));
            }
            let keys = counted(had, "key", "keys");
            let question = format!("{event}. Discard the {keys} that the cluster has from it, and go on?");
            ensure!(
                agrees(question).await?,
                "{event}. Nothing was deleted, because the {keys} that the cluster has from it may be the only copy. \
                 Either point the clients at the cluster, or restore the source and import again with --replace. If \
                 the source is meant to be empty, delete the imported keys and run the command again"
            );
        }
        Ok(())
    }

    /// Replaces `loader`, which may have failed, and `imported`. Returns the streams that follow the snapshots.
    /// After an error, another sync can take over.
    pub(super) async fn load(
        self,
        request: &Request,
        target: &Target,
        loader: &mut Loader,
        imported: &mut Ledger,
    ) -> Result<Replication> {
        let Resync { files, replication, report, ledger, last_ids, .. } = self;
        // Once the old load has ended, no late step of it can change the new keys.
        ensure!(loader.end().await, "a shard did not confirm the end of the previous sync");
        let following = Some(replication.following(request, &report));
        *loader =
            Loader::open(target, LoadOptions { following, ..LoadOptions::new(Existing::Replace) }).await?;
        let keys = ledger.keys()?;
        let deleted = imported.delete(loader, |name| !keys.contains(name)).await?;
        for name in imported.libraries.difference(&ledger.libraries) {
            functions::call(target, &["FUNCTION".into(), "DELETE".into(), name.clone().into()]).await?;
        }
        *imported = ledger;
        if !imported.libraries.is_empty() {
            report.functions.load(target).await?;
        }
        files.feed("importing", &request.databases, &mut Report::new(request, 0), loader).await?;
        let loaded = loader.flush().await?;
        run_all(loader, "setting last IDs", last_ids.into_iter()).await?;
        note(&format!(
            "the new sync copied {} and deleted {} that the source no longer has",
            counted(loaded.keys, "key", "keys"),
            counted(deleted, "imported key", "imported keys")
        ));
        Ok(replication)
    }
}

async fn confirm_rollback(address: &str, (database, key): &Name) -> Result<()> {
    let event = format!(
        "the source {address} came back without the newest entries of {}",
        key_name_in(*database, key)
    );
    ensure!(
        agrees(format!("{event}. Discard all writes that the source has lost, and go on?")).await?,
        "{event}. Nothing was deleted, because the cluster may have their only copy. Either point the clients at the \
         cluster, or save what you need with `weir export` and import again with --replace"
    );
    Ok(())
}

/// False without a terminal.
#[expect(clippy::disallowed_methods, reason = "the load must stay alive while the terminal waits")]
async fn agrees(question: String) -> Result<bool> {
    Ok(tokio::task::spawn_blocking(move || confirm(&question, false)).await?.is_ok())
}
