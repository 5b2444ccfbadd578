//! Stores large contents as numbered objects, which a manifest lists.

use crate::object::{self, Kind};
use crate::{Error, Fault, Listed, Store};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use weir_env::BoxFuture;

/// A part is closed once its contents reach this size.
pub const PART_BYTES: usize = 4 << 20;
/// Parts that are being transferred at a time.
const IN_FLIGHT_MAX: usize = 3;

/// A manifest's record of a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Its stored size.
    pub bytes: u64,
    /// The checksum of its header.
    pub checksum: u64,
}

pub(crate) fn name(directory: &str, number: usize) -> String {
    format!("{directory}part-{number:06}")
}

pub(crate) fn is_name(file: &str) -> bool {
    file.strip_prefix("part-")
        .and_then(|number| number.parse().ok())
        .is_some_and(|number| name("", number) == file)
}

/// Compresses and uploads parts in the background.
pub struct Writer {
    store: Store,
    /// Ends with `/`.
    directory: String,
    kind: Kind,
    stored: Vec<Part>,
    in_flight: VecDeque<BoxFuture<'static, Result<Part, Error>>>,
}

impl Writer {
    pub(crate) fn new(store: &Store, directory: String, kind: Kind) -> Writer {
        Writer { store: store.clone(), directory, kind, stored: Vec::new(), in_flight: VecDeque::new() }
    }

    /// Adds a part. Waits while too many are in flight.
    pub async fn push(&mut self, contents: Vec<u8>) -> Result<(), Error> {
        self.wait_until(IN_FLIGHT_MAX - 1).await?;
        let name = name(&self.directory, self.stored.len() + self.in_flight.len());
        let (store, kind) = (self.store.clone(), self.kind);
        self.in_flight.push_back(self.store.start(async move {
            let object = store.compute(move || Ok(object::seal(kind, &contents))).await?;
            let part = Part { bytes: object.len() as u64, checksum: object::checksum(&object) };
            store.put(&name, object).await.map(|()| part)
        }));
        Ok(())
    }

    /// Returns once all parts are durable.
    pub async fn finish(&mut self) -> Result<Vec<Part>, Error> {
        self.wait_until(0).await?;
        Ok(self.stored.clone())
    }

    /// Waits for the uploads in flight, whatever their outcome, and deletes everything in the directory.
    pub(crate) async fn abandon(mut self) -> Result<(), Error> {
        while self.wait_until(0).await.is_err() {}
        let objects = self.store.list(self.directory.trim_end_matches('/')).await?;
        self.store.delete(objects.into_iter().map(|object| object.name).collect()).await
    }

    async fn wait_until(&mut self, in_flight: usize) -> Result<(), Error> {
        while self.in_flight.len() > in_flight
            && let Some(upload) = self.in_flight.pop_front()
        {
            self.stored.push(upload.await?);
        }
        Ok(())
    }
}

/// The names and checked contents of parts, in order.
pub(crate) fn read(
    store: &Store,
    directory: String,
    kind: Kind,
    parts: Vec<Part>,
) -> BoxStream<'static, Result<(String, Vec<u8>), Error>> {
    let store = store.clone();
    let fetch = move |(number, part): (usize, Part)| {
        let (name, reader) = (name(&directory, number), store.clone());
        store.start(async move {
            let bytes = reader.get(&name).await?;
            let open = move || match object::open(kind, &bytes) {
                Ok(contents) if object::checksum(&bytes) == part.checksum => Ok((name, contents)),
                Ok(_) => Err(Fault::damaged("it is not the part that the manifest lists").of(&name)),
                Err(fault) => Err(fault.of(&name)),
            };
            reader.compute(open).await
        })
    };
    stream::iter(parts.into_iter().enumerate()).map(fetch).buffered(IN_FLIGHT_MAX).boxed()
}

/// Checks that a listing has all parts at their sizes. Reads nothing.
pub(crate) fn check_sizes(directory: &str, parts: &[Part], listed: &[Listed]) -> Result<(), Error> {
    let sizes: BTreeMap<&str, u64> = listed.iter().map(|object| (&*object.name, object.bytes)).collect();
    parts.iter().enumerate().try_for_each(|(number, part)| {
        let name = name(directory, number);
        match sizes.get(&*name) {
            None => Err(Fault::Missing.of(&name)),
            Some(bytes) if *bytes < part.bytes => Err(Fault::Truncated.of(&name)),
            Some(bytes) if *bytes > part.bytes => Err(Fault::damaged("wrong size").of(&name)),
            Some(_) => Ok(()),
        }
    })
}
