//! Adds objects to an archive, and finds where a shard's log ends.

use super::names::{self, BaseId, Name, SegmentId, Timeline};
use super::{Base, DIRECTORY, Segment};
use crate::backup::Catalog;
use crate::object::{self, Kind};
use crate::parts::{self, PART_BYTES};
use crate::settings::{self, Settings};
use crate::{Error, Store};
use std::collections::BTreeSet;
use tokio::sync::oneshot;
use weir_stream::Snapshot;

/// Writes the archive of one cluster. Every object is immutable, so a deposed leader's late upload does no harm.
#[derive(Clone)]
pub struct Writer {
    store: Store,
    cluster_id: String,
}

/// The end of a shard's newest timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tail {
    /// The timeline.
    pub timeline: Timeline,
    /// Its last segment.
    pub segment: SegmentId,
    /// Its newest base.
    pub base: Option<BaseId>,
}

/// The parts of a base that has no manifest yet. Dropping it deletes them in the background, if the store allows.
struct Draft {
    parts: Option<parts::Writer>,
    cleaner: Option<oneshot::Sender<parts::Writer>>,
}

impl Draft {
    fn new(store: &Store) -> Draft {
        let (cleaner, dropped) = oneshot::channel::<parts::Writer>();
        store.detach(async move {
            if let Ok(parts) = dropped.await {
                // Pruning deletes what remains.
                let _ = parts.abandon().await;
            }
        });
        Draft { parts: None, cleaner: Some(cleaner) }
    }

    fn keep(&mut self) {
        self.cleaner = None;
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if let Some((cleaner, parts)) = self.cleaner.take().zip(self.parts.take()) {
            drop(cleaner.send(parts));
        }
    }
}

impl Writer {
    /// The destination must have been claimed for the cluster.
    pub fn new(store: Store, cluster_id: String) -> Writer {
        Writer { store, cluster_id }
    }

    /// The destination.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Fails unless the destination still belongs to the cluster and has room. This keeps the archive out of the
    /// empty mount point of a shared folder.
    pub async fn check(&self) -> Result<(), Error> {
        if !self.store.is_claimed_by(&self.cluster_id).await? {
            return Err(Error::Store(format!(
                "{} no longer holds this cluster's archive: mount it again, or run `weir backup stop` and \
                 `weir backup start`",
                self.store.location()
            )));
        }
        self.store.check_space().await
    }

    /// `None` if the shard has no segment.
    pub async fn tail(&self, shard: u32) -> Result<Option<Tail>, Error> {
        let (directories, _) = self.store.children(&names::shard_directory(shard)).await?;
        for timeline in names::timelines(shard, &directories).into_iter().rev() {
            for hour in self.store.children(&format!("{timeline}/log")).await?.0.iter().rev() {
                let segments = self.names_in(hour).await?.into_iter().filter_map(|name| match name {
                    Name::Segment(_, segment) => Some(segment),
                    _ => None,
                });
                let Some(segment) = segments.max_by_key(|segment| (segment.last, segment.until_ms)) else {
                    continue;
                };
                let bases =
                    self.names_in(&format!("{timeline}/bases")).await?.into_iter().filter_map(|name| {
                        match name {
                            Name::Base(_, base) => Some(base),
                            _ => None,
                        }
                    });
                return Ok(Some(Tail { timeline, segment, base: bases.max() }));
            }
        }
        Ok(None)
    }

    /// Stores a segment.
    pub async fn put_segment(&self, segment: Segment) -> Result<(), Error> {
        let name = Name::Segment(segment.id.0, segment.id.1).to_string();
        let object =
            self.store.compute(move || Ok(object::seal(Kind::Segment, &object::encode(&segment)))).await?;
        self.store.put(&name, object).await
    }

    /// Stores a snapshot as a base. If this fails or is cancelled before the manifest is sent, its parts are deleted.
    pub async fn put_base(&self, timeline: Timeline, id: BaseId, snapshot: Snapshot) -> Result<(), Error> {
        let mut draft = Draft::new(&self.store);
        // The empty base of an added shard has the same name in every attempt, and an earlier one may have succeeded.
        if id.at_ms == 0 {
            draft.keep();
        }
        let writer =
            draft.parts.insert(parts::Writer::new(&self.store, timeline.parts_directory(id), Kind::Snapshot));
        let mut rest = Some(snapshot);
        while let Some(mut snapshot) = rest.take() {
            let encode = move || {
                let (mut contents, mut more) = (Vec::new(), true);
                while more && contents.len() < PART_BYTES {
                    more = snapshot.next_chunk(PART_BYTES - contents.len(), &mut contents);
                }
                snapshot.check().map_err(|error| Error::Refused(error.to_string()))?;
                Ok((contents, more.then_some(snapshot)))
            };
            let contents;
            (contents, rest) = self.store.compute(encode).await?;
            self.store.check_space().await?;
            writer.push(contents).await?;
        }
        let base = Base { id: (timeline, id), parts: writer.finish().await? };
        // The manifest may arrive even if its upload reports a failure.
        draft.keep();
        self.store.write(&Name::Base(timeline, id).to_string(), Kind::Base, &base).await
    }

    /// Stores the users and functions as of a time.
    pub async fn put_catalog(&self, at_ms: u64, catalog: &Catalog) -> Result<(), Error> {
        self.put_catalog_with_settings(at_ms, catalog, &Settings::new()).await
    }

    /// As [`Writer::put_catalog`], and also stores the cluster's settings.
    pub async fn put_catalog_with_settings(
        &self,
        at_ms: u64,
        catalog: &Catalog,
        settings: &Settings,
    ) -> Result<(), Error> {
        let name = Name::Catalog(at_ms).to_string();
        settings::write(&self.store, &name, Kind::Catalog, &(at_ms, catalog), settings).await
    }

    /// Records which shards exist at a time. Shards from `next_shard` on are newer than the caller's knowledge.
    pub async fn put_shards(&self, at_ms: u64, shards: &BTreeSet<u32>, next_shard: u32) -> Result<(), Error> {
        let (directories, _) = self.store.children(DIRECTORY).await?;
        let known = names::shards(&directories).into_iter();
        let all: BTreeSet<u32> =
            known.filter(|shard| *shard < next_shard).chain(shards.iter().copied()).collect();
        for shard in all {
            let mark =
                if shards.contains(&shard) { Name::Added(shard, at_ms) } else { Name::Removed(shard, at_ms) };
            let marks = self.names_in(&names::shard_directory(shard)).await?;
            if !marks.iter().any(|known| std::mem::discriminant(known) == std::mem::discriminant(&mark)) {
                self.store.write(&mark.to_string(), Kind::Mark, &at_ms).await?;
            }
        }
        Ok(())
    }

    async fn names_in(&self, directory: &str) -> Result<Vec<Name>, Error> {
        Ok(self
            .store
            .children(directory)
            .await?
            .1
            .iter()
            .filter_map(|object| Name::parse(&object.name))
            .collect())
    }
}
