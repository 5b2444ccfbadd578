//! Replaces the imported keys with those of a new full sync.

use super::Replication;
use super::ledger::{Ledger, Recorder, run_all};
use super::sync::out_of_sync;
use crate::import::file::Files;
use crate::import::report::{Report, counted};
use crate::import::{Request, functions};
use crate::terminal::{confirm, note};
use crate::transfer::{Check, Existing, LoadOptions, Loader, Name, Sink, Target, Write};
use anyhow::{Result, ensure};
use std::collections::HashSet;
use weir_stream::transfer::{Change, Fragment};

/// The snapshots of a new sync, which have passed the checks of a first import.
pub(super) struct Resync {
    files: Files,
    replication: Replication,
    report: Report,
    ledger: Ledger,
    /// A load never lowers a stream's last ID, but a source that restarted from an older file has.
    last_ids: Vec<Write>,
}

/// Checks the keys that the import has not written before.
struct Survey<'a> {
    imported: &'a HashSet<Name>,
    check: Check,
    last_ids: Vec<Write>,
}

impl Sink for Survey<'_> {
    async fn push(&mut self, fragment: Fragment) -> Result<()> {
        for change in &fragment.changes {
            if let Change::Stream(info) = change {
                let args = vec!["XSETID".into(), fragment.key.clone(), info.last_id.to_string().into()];
                self.last_ids.push(Write { database: fragment.database(), time_ms: 0, args });
            }
        }
        match self.imported.contains(&(fragment.database(), fragment.key.clone())) {
            true => Ok(()),
            false => self.check.push(fragment).await,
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
        let mut survey = Survey { imported: imported.keys()?, check, last_ids: Vec::new() };
        let (mut report, mut ledger) = (Report::new(request, 0), Ledger::default());
        files
            .feed("checking", &request.databases, &mut report, &mut Recorder(&mut ledger, &mut survey))
            .await?;
        files.ensure_disjoint(&request.databases, &report).await?;
        report.check(request)?;
        survey.check.finish().await?.decide(request.replace)?;
        let mut libraries = report.functions.compare(target).await?;
        libraries.different.retain(|name| !imported.libraries.contains(name));
        libraries.decide(request.replace)?;
        ledger.libraries.extend(report.functions.names());
        Ok(Resync { files, replication, report, ledger, last_ids: survey.last_ids })
    }

    /// Asks the operator if a server has lost its data, of which the cluster may have the only copy.
    #[expect(clippy::disallowed_methods, reason = "the load must stay alive while the terminal waits")]
    pub(super) async fn confirm_losses(&self, before: &Replication, imported: &Ledger) -> Result<()> {
        let (old, new) = (imported.keys()?, self.ledger.keys()?);
        for feed in self.replication.replays.iter().map(|replay| &replay.feed) {
            let (address, origin) = (&feed.server.address, &feed.origin);
            let served = |name: &&Name| origin.serves(&name.1);
            let (had, has) =
                (old.iter().filter(served).count() as u64, new.iter().filter(served).count() as u64);
            let mut earlier = before.replays.iter().map(|replay| &replay.feed);
            let restarted =
                earlier.any(|one| one.server.address == *address && one.origin.run_id != origin.run_id);
            // Clients may have written new keys since a restart.
            let is_lost = has == 0
                || restarted && (origin.started_empty || !old.intersection(new).any(|name| served(&name)));
            if had == 0 || !is_lost {
                continue;
            }
            let since = if has > 0 {
                format!(", and has got {} since", counted(has, "key", "keys"))
            } else {
                String::new()
            };
            let (event, keys) =
                (format!("the source {address} came back empty{since}"), counted(had, "key", "keys"));
            let question = format!("{event}. Discard the {keys} that the cluster has from it, and go on?");
            let answer = tokio::task::spawn_blocking(move || confirm(&question, false)).await?;
            ensure!(
                answer.is_ok(),
                "{event}. Nothing was deleted, because the {keys} that the cluster has from it may be the only copy. \
                 Either point the clients at the cluster, or restore the source and import again with --replace. If \
                 the source is meant to be empty, delete the imported keys and run the command again"
            );
        }
        Ok(())
    }

    /// Replaces `loader`, which may have failed, and `imported`. Returns the streams that follow the snapshots.
    pub(super) async fn load(
        self,
        request: &Request,
        target: &Target,
        loader: &mut Loader,
        imported: &mut Ledger,
    ) -> Result<Replication> {
        let Resync { files, replication, report, ledger, last_ids } = self;
        // Once the old load has ended, no late step of it can change the new keys.
        if !loader.end().await {
            return Err(out_of_sync("a shard did not confirm the end of the previous sync"));
        }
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
