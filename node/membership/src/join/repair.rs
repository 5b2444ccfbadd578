//! Gives a damaged or fenced data directory a new identity.
//!
//! 1. The node asks to replace itself, under an identity that exists only in memory. After a crash it asks under another.
//! 2. Once admitted, it stores that identity as `replacement-N`. From here on, every start finishes the repair.
//! 3. It moves the old files to `damaged-N/`, and renames `replacement-N` to `node.json`.

use std::io;
use std::path::Path;
use weir_cluster::Error;
use weir_cluster::error::data_dir_error;
use weir_cluster::identity::{
    DAMAGED_PREFIX, DataDir, FILE, Phase, REPLACEMENT_PREFIX, Stored, is_ignored, repair_number,
};
use weir_cluster::local::Contact;
use weir_cluster::map::decode_map;
use weir_config::Config;
use weir_env::mark;
use weir_env::{Disk, Env};

/// A node's own files. Anything else in the directory is the operator's, and stays.
const FILES: [&str; 3] = [FILE, "map", "witness"];
/// A node's own directories. Each may be a link or a mount point, so only its contents are moved.
const DIRECTORIES: [&str; 2] = ["wal", "groups"];

/// What a damaged directory still knows about its cluster.
pub struct Repair {
    pub(crate) cluster_id: Option<String>,
    pub(crate) contacts: Vec<Contact>,
}

impl Repair {
    /// Gives `dir` a new identity in memory, without writing anything.
    ///
    /// # Errors
    /// The directory cannot be read, or belongs to another node.
    pub(crate) fn begin(env: &Env, config: &Config, dir: &DataDir) -> Result<Repair, Error> {
        let mut repair = Repair { cluster_id: None, contacts: Vec::new() };
        match dir.load() {
            Ok(Some(Stored { identity, local })) => {
                dir.check_name(&identity.name, config)?;
                repair.cluster_id =
                    (identity.phase == Phase::Member).then(|| identity.cluster_id().to_owned());
                repair.contacts = local.contacts;
            }
            Err(error) if !error.is_damage() => return Err(error),
            _ => match weir_store::Wal::owner(&*env.disk, &dir.path().join("wal")) {
                Ok(Some(owner)) => {
                    dir.check_name(&owner.name, config)?;
                    repair.cluster_id = Some(owner.cluster).filter(|id| !id.is_empty());
                }
                Ok(None) | Err(weir_store::Error::Corrupt { .. }) => {}
                Err(error) => return Err(error.into()),
            },
        }
        if let Some(map) =
            env.disk.read(&dir.path().join("map")).ok().and_then(|bytes| decode_map(&bytes).ok())
        {
            repair.contacts.extend(Contact::all(&map));
            repair.cluster_id.get_or_insert(map.cluster_id);
        }
        dir.assume(Stored::generate(&*env.rng, &Config { bootstrap_level: None, ..config.clone() }));
        Ok(repair)
    }
}

/// Records that the cluster has admitted `replacement`.
pub(crate) fn commit(env: &Env, dir: &DataDir, replacement: &Stored) -> Result<(), Error> {
    let mut last = highest(env, dir.path(), DAMAGED_PREFIX)?;
    for path in DIRECTORIES.map(|name| dir.path().join(name)).iter().filter(|path| env.disk.exists(path)) {
        last = last.max(highest(env, path, DAMAGED_PREFIX)?);
    }
    let file = dir.path().join(format!("{REPLACEMENT_PREFIX}{}", last.unwrap_or(0).saturating_add(1)));
    env.disk
        .write_atomic(&file, &replacement.encode())
        .map_err(|e| data_dir_error(&file, "cannot be written", &e))
}

/// Sets the old files aside if a replacement has been admitted. Can be interrupted and repeated.
///
/// # Errors
/// A disk operation failed.
pub(crate) fn finish(env: &Env, dir: &DataDir) -> Result<(), Error> {
    let Some(number) = highest(env, dir.path(), REPLACEMENT_PREFIX)? else { return Ok(()) };
    set_aside(&*env.disk, dir.path(), number)
        .map_err(|e| data_dir_error(dir.path(), "cannot be repaired", &e))
}

fn highest(env: &Env, path: &Path, prefix: &str) -> Result<Option<u32>, Error> {
    let names = env.disk.read_dir(path).map_err(|e| data_dir_error(path, "cannot be read", &e))?;
    Ok(names.iter().filter_map(|name| repair_number(name, prefix)).max())
}

fn set_aside(disk: &dyn Disk, root: &Path, number: u32) -> io::Result<()> {
    let name = format!("{DAMAGED_PREFIX}{number}");
    let aside = root.join(&name);
    disk.create_dir_durable(&aside)?;
    for file in FILES.iter().filter(|file| disk.exists(&root.join(file))) {
        disk.rename(&root.join(file), &aside.join(file))?;
    }
    disk.sync_dir(&aside)?;
    disk.sync_dir(root)?;
    for directory in DIRECTORIES.iter().filter(|directory| disk.exists(&root.join(directory))) {
        let from = root.join(directory);
        match move_contents(disk, &from, &aside.join(directory)) {
            Err(e) if e.kind() == io::ErrorKind::CrossesDevices => {
                move_contents(disk, &from, &from.join(&name))?;
                tracing::warn!(
                    target: "weir_join::repair",
                    path = ?from.join(&name), "set old files aside on their own volume"
                );
            }
            moved => moved?,
        }
    }
    disk.rename(&root.join(format!("{REPLACEMENT_PREFIX}{number}")), &root.join(FILE))?;
    mark!("old files are set aside");
    tracing::warn!(
        target: "weir_join::repair",
        path = ?aside, "set the old files aside; delete them once `weir status` reports a healthy cluster"
    );
    disk.sync_dir(root)
}

fn move_contents(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    disk.create_dir_durable(to)?;
    for name in disk.read_dir(from)?.iter().filter(|name| !is_ignored(name)) {
        let (source, target) = (from.join(name), to.join(name));
        match disk.read_dir(&source) {
            Ok(_) => move_contents(disk, &source, &target)?,
            Err(_) => disk.rename(&source, &target)?,
        }
    }
    disk.sync_dir(to)?;
    disk.sync_dir(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_resumes_after_any_file_and_keeps_earlier_ones() {
        let (temp, env) = (tempfile::tempdir().unwrap(), Env::system());
        let (root, disk) = (temp.path(), &env.disk);
        let files = [FILE, "map", "wal/owner", "groups/1/snapshot"];
        let aside = |round: usize| root.join(format!("damaged-{}", round + 1));
        let write = |path: &Path, round: usize| {
            disk.create_dir_all(path.parent().unwrap()).unwrap();
            disk.write_atomic(path, &[round as u8]).unwrap();
        };
        for round in 0..=files.len() {
            files.iter().chain(&["weir.toml"]).for_each(|file| write(&root.join(file), round));
            let replacement = Stored::generate(&*env.rng, &Config::default());
            commit(&env, &DataDir::claim(&env, root).unwrap(), &replacement).unwrap();
            for file in &files[..round] {
                write(&aside(round).join(file), round);
                disk.remove_file(&root.join(file)).unwrap();
            }
            let dir = DataDir::claim(&env, root).unwrap();
            finish(&env, &dir).unwrap();
            assert_eq!(dir.load().unwrap(), Some(replacement));
            assert!(files[1..].iter().all(|file| !disk.exists(&root.join(file))));
            assert!(disk.exists(&root.join("weir.toml")));
        }
        for round in 0..=files.len() {
            assert!(files.iter().all(|file| disk.read(&aside(round).join(file)).unwrap() == [round as u8]));
        }
    }
}
