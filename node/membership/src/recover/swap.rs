//! Replaces the files of a data directory with staged ones, so that a crash at any point can be resumed.
//!
//! The old `node.json` leaves first and the new one arrives last, so a node never starts from a mix of files. While a
//! `node.json` is present, staged files are garbage. While it is absent, the journal says how to continue.
//!
//! `wal` may be a mount point or a link to another disk. It stays in place, and the new WAL is staged inside it.

use crate::recover::report::Report;
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use weir_cluster::Error;
use weir_cluster::error::data_dir_error;
use weir_env::{Disk, Env};

const STAGING: &str = "recovering";
const BACKUP: &str = "before-recovery-";
const IDENTITY: &str = "node.json";
/// A node's files other than the identity and the WAL. The operator's files, such as certificates, stay in place.
const FILES: [&str; 3] = ["groups", "map", "witness"];

type Lock = Box<dyn Any + Send>;

#[derive(Serialize, Deserialize)]
struct Journal {
    /// Whether all old files have been moved out. The names cannot show this, because old and new files have
    /// the same names.
    vacated: bool,
    report: Report,
}

/// Returns the WAL directory of `dir`. If `dir` is a backup from a recovery and the WAL is on another disk,
/// the backup's WAL is in a subdirectory on that disk.
pub(crate) fn wal_dir(disk: &dyn Disk, dir: &Path) -> PathBuf {
    let backup = dir.file_name().filter(|name| name.to_string_lossy().starts_with(BACKUP));
    let elsewhere = backup.map(|name| dir.with_file_name("wal").join(name));
    elsewhere
        .filter(|wal| disk.exists(wal) && !disk.exists(&dir.join("wal/owner")))
        .unwrap_or_else(|| dir.join("wal"))
}

pub(crate) struct Swap {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Swap {
    pub(crate) fn new(env: &Env, dir: &Path) -> Self {
        Self { disk: env.disk.clone(), dir: dir.to_owned() }
    }

    pub(crate) fn staging(&self) -> PathBuf {
        self.dir.join(STAGING)
    }

    pub(crate) fn wal_staging(&self) -> PathBuf {
        self.dir.join("wal").join(STAGING)
    }

    /// An unused name for the old files of this cluster.
    pub(crate) fn next_backup(&self, cluster_id: &str) -> String {
        let mut names = (1..u32::MAX).map(|attempt| format!("{BACKUP}{cluster_id:.8}-{attempt}"));
        let taken = |name: &String| {
            [self.dir.join(name), self.dir.join("wal").join(name)].iter().any(|path| self.disk.exists(path))
        };
        names.find(|name| !taken(name)).expect("a directory has fewer entries")
    }

    /// The old files of a cluster whose ID starts like `cluster_id`.
    pub(crate) fn find_backup(&self, cluster_id: &str) -> Result<Option<String>, Error> {
        let prefix = format!("{BACKUP}{cluster_id:.8}");
        let names =
            self.disk.read_dir(&self.dir).map_err(|e| data_dir_error(&self.dir, "cannot be read", &e))?;
        let is_backup = |name: &String| self.disk.exists(&self.dir.join(name).join(IDENTITY));
        Ok(names.into_iter().rfind(|name| name.starts_with(&prefix) && is_backup(name)))
    }

    /// If a swap was committed and not finished, locks the directory and returns its report.
    pub(crate) fn interrupted(&self) -> Result<Option<(Lock, Report)>, Error> {
        if !self.disk.exists(&self.journal_path()) {
            return Ok(None);
        }
        let lock =
            self.disk.lock_dir(&self.dir).map_err(|e| data_dir_error(&self.dir, "cannot be locked", &e))?;
        if self.disk.exists(&self.dir.join(IDENTITY)) {
            return Ok(None);
        }
        Ok(Some((lock, self.attempt(|| self.read_journal())?.report)))
    }

    /// Deletes the staging directories. Must not be called between [`Self::commit`] and [`Self::finish`].
    pub(crate) fn discard(&self) -> Result<(), Error> {
        let staged = [self.wal_staging(), self.staging()];
        let mut present = staged.iter().filter(|dir| self.disk.exists(dir));
        self.attempt(|| present.try_for_each(|dir| self.disk.remove_dir_all(dir)))
    }

    /// Retires the old identity. The staged files must be complete and durable.
    pub(crate) fn commit(&self, report: &Report) -> Result<(), Error> {
        self.attempt(|| {
            self.write_journal(&Journal { vacated: false, report: report.clone() })?;
            self.transfer(&self.dir, &self.dir.join(&report.backup), &[IDENTITY])
        })
    }

    /// Moves the old files out and the new ones in.
    pub(crate) fn finish(&self) -> Result<(), Error> {
        self.attempt(|| {
            let journal = self.read_journal()?;
            if !journal.vacated {
                self.vacate(&journal.report.backup)?;
            }
            // Write the journal even when resuming, because the previous process may have died before it
            // synced the journal's directory entry.
            self.write_journal(&Journal { vacated: true, ..journal })?;
            let staged_wal = self.wal_staging();
            self.transfer(&staged_wal, &self.dir.join("wal"), &self.wal_files(&staged_wal)?)?;
            self.transfer(&self.staging(), &self.dir, &FILES)?;
            self.transfer(&self.staging(), &self.dir, &[IDENTITY])
        })?;
        self.discard()
    }

    fn vacate(&self, name: &str) -> io::Result<()> {
        let (wal, backup) = (self.dir.join("wal"), self.dir.join(name));
        self.transfer(&self.dir, &backup, &FILES)?;
        // Spares hold no data, and may contain old records of the segment numbers that the new WAL uses.
        for spare in self.disk.read_dir(&wal)?.iter().filter(|name| name.starts_with("spare-")) {
            self.disk.remove_file(&wal.join(spare))?;
        }
        let files = self.wal_files(&wal)?;
        match self.transfer(&wal, &backup.join("wal"), &files) {
            Err(e) if e.kind() == io::ErrorKind::CrossesDevices => {
                self.transfer(&wal, &wal.join(name), &files)
            }
            other => other,
        }
    }

    fn wal_files(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = self.disk.read_dir(dir)?;
        names.retain(|name| name == "owner" || name.starts_with("wal-"));
        Ok(names)
    }

    /// Durably moves those of `names` that are still in `from`.
    fn transfer(&self, from: &Path, to: &Path, names: &[impl AsRef<Path>]) -> io::Result<()> {
        self.disk.create_dir_durable(to)?;
        for name in names.iter().filter(|name| self.disk.exists(&from.join(name))) {
            self.disk.rename(&from.join(name), &to.join(name))?;
        }
        self.disk.sync_dir(to)?;
        self.disk.sync_dir(from)
    }

    fn journal_path(&self) -> PathBuf {
        self.staging().join("journal.json")
    }

    fn read_journal(&self) -> io::Result<Journal> {
        Ok(serde_json::from_slice(&self.disk.read(&self.journal_path())?)?)
    }

    fn write_journal(&self, journal: &Journal) -> io::Result<()> {
        self.disk.write_atomic(&self.journal_path(), &serde_json::to_vec(journal)?)
    }

    fn attempt<T>(&self, steps: impl FnOnce() -> io::Result<T>) -> Result<T, Error> {
        steps().map_err(|error| {
            Error::Disk(format!(
                "cannot replace the files in {}: {error}. Fix the cause and run `weir recover` again",
                self.dir.display()
            ))
        })
    }
}

#[cfg(test)]
mod tests;
