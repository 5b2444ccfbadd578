//! Stores the cluster's settings in the annex of a manifest or a catalog, so that earlier releases can still read those.

use crate::object::{self, Kind};
use crate::{Error, Store};
use serde::Serialize;
use std::collections::BTreeMap;

/// The settings of a whole cluster by name, with the values that `CONFIG GET` shows.
pub type Settings = BTreeMap<String, String>;

pub(crate) async fn write(
    store: &Store,
    name: &str,
    kind: Kind,
    value: &impl Serialize,
    settings: &Settings,
) -> Result<(), Error> {
    let contents = object::encode(value);
    let annex = if settings.is_empty() { Vec::new() } else { object::encode(settings) };
    let sealed = store.compute(move || Ok(object::seal_with_annex(kind, &contents, &annex))).await?;
    store.put(name, sealed).await
}

pub(crate) async fn read(store: &Store, name: &str, kind: Kind) -> Result<Settings, Error> {
    let sealed = store.get(name).await?;
    object::open(kind, &sealed).map_err(|fault| fault.of(name))?;
    match object::annex(&sealed) {
        Some(annex) => object::decode(annex).map_err(|fault| fault.of(name)),
        None => Ok(Settings::new()),
    }
}
