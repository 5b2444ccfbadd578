//! The function libraries of an import.

use crate::connection::Failure;
use crate::terminal::printable;
use crate::transfer::Target;
use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use serde::Serialize;
use std::collections::BTreeMap;
use weir_resp::{ErrorKind, Value};
use weir_stream::{dump_functions, load_functions};

/// Bounds the memory of an import. It is above what a cluster accepts.
const BYTES_MAX: usize = 16 << 20;

/// Sources by name.
#[derive(Default)]
pub(super) struct Libraries {
    sources: BTreeMap<String, Bytes>,
    bytes: usize,
}

/// The names of the source's libraries that the cluster does not have as they are.
#[derive(Default, Serialize)]
pub(super) struct Mismatches {
    pub(super) missing: Vec<String>,
    pub(super) different: Vec<String>,
}

impl Libraries {
    /// Every primary of a cluster has its own copy of a library.
    pub(super) fn add(&mut self, source: &Bytes) -> Result<()> {
        let name = name_of(source);
        if let Some(known) = self.sources.get(&name) {
            ensure!(
                known == source,
                "the sources have different versions of the library {name}: pass --no-functions"
            );
            return Ok(());
        }
        self.bytes += source.len();
        ensure!(self.bytes <= BYTES_MAX, "the function libraries are too large: pass --no-functions");
        self.sources.insert(name, source.clone());
        Ok(())
    }

    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.sources.keys().cloned()
    }

    pub(super) fn len(&self) -> usize {
        self.sources.len()
    }

    pub(super) async fn compare(&self, target: &Target) -> Result<Mismatches> {
        let mut mismatches = Mismatches::default();
        if self.sources.is_empty() {
            return Ok(mismatches);
        }
        let Value::Bulk(payload) = target.call(&["FUNCTION", "DUMP"]).await? else {
            return Err(anyhow!("unexpected reply to FUNCTION DUMP"));
        };
        let existing: BTreeMap<_, _> =
            load_functions(&payload)?.into_iter().map(|one| (name_of(&one), one)).collect();
        for (name, source) in &self.sources {
            match existing.get(name) {
                None => mismatches.missing.push(name.clone()),
                Some(other) if other != source => mismatches.different.push(name.clone()),
                Some(_) => {}
            }
        }
        Ok(mismatches)
    }

    /// Loads all libraries or none, in place of those with the same names.
    pub(super) async fn load(&self, target: &Target) -> Result<()> {
        let payload = dump_functions(self.sources.values().map(|source| &source[..]));
        let loaded = target.call(&[&b"FUNCTION"[..], b"RESTORE", &payload, b"REPLACE"]).await;
        loaded.map(drop).map_err(|error| {
            anyhow!(
                "cannot load the function libraries ({error}): pass --no-functions to import only the keys"
            )
        })
    }
}

/// Runs a FUNCTION command that may have been run before.
pub(super) async fn call(target: &Target, command: &[Bytes]) -> Result<()> {
    match target.call(command).await {
        Err(error) if !matches!(error.downcast_ref(), Some(Failure::Reply(ErrorKind::NoSuchLibrary, _))) => {
            Err(anyhow!(
                "`FUNCTION {}` failed in the cluster ({error}); --no-functions ignores it",
                printable(&command[1])
            ))
        }
        _ => Ok(()),
    }
}

impl Mismatches {
    /// Only `replace` overwrites a library.
    pub(super) fn decide(&self, replace: bool) -> Result<()> {
        ensure!(
            replace || self.different.is_empty(),
            "nothing was changed: the cluster has other code for the function libraries {}; pass --replace to \
             overwrite them, or --no-functions",
            self.different.join(", ")
        );
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.different.is_empty()
    }
}

/// From a first line such as `#!lua name=mylib`.
pub(super) fn name_of(source: &[u8]) -> String {
    let line = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let name = line.split(u8::is_ascii_whitespace).find_map(|word| {
        word.split_at_checked(5)
            .filter(|(option, _)| option.eq_ignore_ascii_case(b"name="))
            .map(|(_, name)| name)
    });
    printable(name.unwrap_or(line))
}
