//! This node's identity, which is stored in `node.json`, and the lock on its data directory.
//!
//! The file is written before its contents are reported to any other node, so a node never appears under two
//! identities. Its first line is a checksum of the rest. Its `phase` records the progress of bootstrap
//! (`bootstrap.rs`).

use crate::admission::Location;
use crate::error::{Error, data_dir_error};
use crate::key::Key;
use crate::level::{Feature, Level};
use crate::local::Local;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::path::{Path, PathBuf};
use weir_config::{Config, Durability, Member, PEER_PORT_OFFSET};
use weir_env::{Env, Rng};
use weir_raft::NodeId;

/// The `format` of `node.json` at level 1. Each level adds one, so that an older binary refuses the directory.
pub const DIR_FORMAT: u32 = 2;

/// The name of the identity file.
pub const FILE: &str = "node.json";
/// The directory `damaged-N` holds the files that repair number N set aside.
pub const DAMAGED_PREFIX: &str = "damaged-";
/// The file `replacement-N` is the next `node.json`, while repair number N sets files aside.
pub const REPLACEMENT_PREFIX: &str = "replacement-";

/// Where `weir recover` prepares the new files.
const RECOVERING: &str = "recovering";

/// This node's progress in bootstrap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// It has an identity, and belongs to no cluster.
    Joining,
    /// It knows the identities of all nodes, and has committed to bootstrapping this cluster with them.
    Prepared,
    /// It belongs to the cluster. Final.
    Member,
}

/// The initial configuration of a cluster, which is the same on all its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// 40 hex digits.
    pub cluster_id: String,
    /// The level at which the cluster was created.
    #[serde(default)]
    pub level: Level,
    /// The initial members, ordered by their numbers, which start at 1. Empty on a node that joined or was recovered.
    pub nodes: Vec<Founder>,
    /// Number of shards.
    pub shards: u32,
    /// The number of replicas per shard.
    pub replicas: u32,
    /// How durable a write must be before it is acknowledged.
    pub durability: Durability,
    /// The default `stream-node-max-entries` of new shards.
    pub stream_node_max_entries: u32,
    /// The default `stream-node-max-bytes` of new shards.
    pub stream_node_max_bytes: u32,
}

/// One node of a [`Founding`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    /// 40 hex digits.
    pub id: String,
    /// The host that is advertised to clients.
    pub advertise: String,
    /// Name and address.
    #[serde(flatten)]
    pub member: Member,
    /// Its public key, from level 2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Key>,
    /// Its addresses and zone, from level 2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<Location>,
}

impl Founding {
    /// The number of the node with this name.
    pub fn number_of(&self, name: &str) -> Option<NodeId> {
        self.nodes.iter().position(|n| n.member.name == name).map(|at| at as NodeId + 1)
    }
}

/// What `node.json` holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Encodes [`Identity::level`].
    pub format: u32,
    /// Name in the configuration.
    pub name: String,
    /// The node's ID: 40 random hex digits, generated once.
    pub id: String,
    /// 40 hex digits; becomes the cluster's id if this node turns out to be number 1.
    pub cluster_id_drawn: String,
    /// The node's progress in bootstrap.
    pub phase: Phase,
    /// Set from [`Phase::Prepared`] on, and once a repair has been admitted.
    pub founding: Option<Founding>,
    /// The number of a node that is not an initial member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assigned: Option<NodeId>,
    /// Filled in when the directory is opened, if it is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// The address settings with which a node became a member. Comparing the current settings with them shows
/// whether the node has moved, or only has an outdated command line.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Its host in `cluster`.
    pub listed: Option<String>,
    /// Its `bind`.
    pub bind: String,
}

impl Identity {
    /// This node's number in Raft; 0 before it is a member.
    pub fn number(&self) -> NodeId {
        self.assigned.or_else(|| self.founding.as_ref()?.number_of(&self.name)).unwrap_or(0)
    }

    /// Whether a repair has been admitted and the node has yet to complete its join.
    pub fn is_repaired(&self) -> bool {
        self.phase == Phase::Joining && self.founding.is_some()
    }

    fn founder(&self) -> Option<&Founder> {
        self.founding.as_ref()?.nodes.iter().find(|node| node.member.name == self.name)
    }

    /// The level that a binary must support to open this directory.
    pub fn level(&self) -> Level {
        Level((self.format + 1).saturating_sub(DIR_FORMAT))
    }

    /// Sets [`Identity::level`].
    pub fn set_level(&mut self, level: Level) {
        self.format = level.0 + DIR_FORMAT - 1;
    }

    /// The cluster's id; empty before this node is a member.
    pub fn cluster_id(&self) -> &str {
        self.founding.as_ref().map_or("", |f| f.cluster_id.as_str())
    }
}

/// The contents of `node.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// Who the node is.
    #[serde(flatten)]
    pub identity: Identity,
    /// Its private state.
    #[serde(default)]
    pub local: Local,
}

impl Stored {
    /// A new identity that belongs to no cluster.
    pub fn generate(rng: &dyn Rng, config: &Config) -> Stored {
        let mut identity = Identity {
            format: DIR_FORMAT,
            name: config.name.clone(),
            id: draw_hex(rng),
            cluster_id_drawn: draw_hex(rng),
            phase: Phase::Joining,
            founding: None,
            assigned: None,
            origin: None,
        };
        identity.set_level(config.bootstrap_level.map_or(Level::NEWEST, Level));
        let mut stored = Stored { identity, local: Local::default() };
        stored.complete(rng, config);
        stored
    }

    /// Fills in what release 0.1.0 does not store.
    fn complete(&mut self, rng: &dyn Rng, config: &Config) {
        self.local.secret_key.get_or_insert_with(|| {
            let mut key = Key([0; 32]);
            rng.fill(&mut key.0);
            key
        });
        let identity = &mut self.identity;
        let is_member = identity.phase == Phase::Member;
        if identity.origin.is_none() || !is_member {
            let founder = identity.founder().filter(|_| is_member).map(|founder| &founder.member);
            let listed = founder.or_else(|| config.me()).map(|member| member.host.clone());
            identity.origin = Some(Origin { listed, bind: config.bind.clone() });
        }
    }

    /// Whether peers must authenticate as soon as this node starts. For a member, the level of its directory
    /// does not decide this, because that level is already raised while a finalize is still in progress.
    pub fn requires_authentication(&self) -> bool {
        let level = match (self.identity.phase, &self.identity.founding) {
            (Phase::Member, Some(founding)) => founding.level,
            _ => self.identity.level(),
        };
        level.has(Feature::PeerAuthentication) || self.local.version.is_some()
    }

    /// The bytes of `node.json`.
    pub fn encode(&self) -> Vec<u8> {
        match serde_json::to_string_pretty(self) {
            Ok(text) => with_checksum(&text).into_bytes(),
            Err(e) => unreachable!("plain data always encodes: {e}"),
        }
    }
}

/// A data directory that this process alone uses.
pub struct DataDir {
    env: Env,
    path: PathBuf,
    stored: Mutex<Option<Stored>>,
    /// Held during a write, so that readers of `stored` do not wait for the disk.
    writing: Mutex<()>,
    /// `None` after [`DataDir::release`].
    lock: Mutex<Option<Box<dyn Any + Send>>>,
}

impl DataDir {
    /// Creates the directory if need be and claims it.
    ///
    /// # Errors
    /// It cannot be written, or another process uses it.
    pub fn claim(env: &Env, path: &Path) -> Result<DataDir, Error> {
        env.disk.create_dir_durable(path).map_err(|e| data_dir_error(path, "cannot be created", &e))?;
        // Check first, because locking creates a file in a directory that may not be Weir's.
        check_ours(env, path)?;
        let lock = env.disk.lock_dir(path).map_err(|e| data_dir_error(path, "cannot be locked", &e))?;
        Ok(DataDir {
            env: env.clone(),
            path: path.to_owned(),
            stored: Mutex::default(),
            writing: Mutex::default(),
            lock: Mutex::new(Some(lock)),
        })
    }

    /// Restricts the directory and its contents to their owner. Only warns on failure: volumes often belong to
    /// another user or have no permissions at all.
    pub fn make_private(&self) {
        // The WAL may be a link to another disk.
        let paths = [self.path.clone(), self.path.join("wal")];
        for path in paths.iter().filter(|path| self.env.disk.exists(path)) {
            if let Err(error) = self.env.disk.make_private(path) {
                tracing::warn!(?path, %error, "cannot restrict access to the data; run `chmod -R go=` as its owner");
            }
        }
    }

    /// Gives up the claim, even if tasks still hold this value. Later writes fail.
    pub fn release(&self) {
        let _writing = self.writing.lock();
        *self.lock.lock() = None;
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the identity, or makes one in an empty directory.
    ///
    /// # Errors
    /// The directory belongs to another node, was written by another version, is damaged, or holds other things.
    pub fn identity(&self, config: &Config) -> Result<Identity, Error> {
        let Some(mut stored) = self.load()? else {
            let stored = Stored::generate(&*self.env.rng, config);
            self.create(stored.clone())?;
            return Ok(stored.identity);
        };
        self.check_name(&stored.identity.name, config)?;
        stored.complete(&*self.env.rng, config);
        let identity = stored.identity.clone();
        self.assume(stored);
        if identity.phase == Phase::Member {
            check_against_founding(config, &identity)?;
        }
        Ok(identity)
    }

    /// Checks that `config` is for the node whose data this is.
    ///
    /// # Errors
    /// It names another node than `owner`.
    pub fn check_name(&self, owner: &str, config: &Config) -> Result<(), Error> {
        if owner == config.name {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "{} holds the data of node {owner}, not of {}: check --name and --dir",
            self.path.display(),
            config.name
        )))
    }

    /// Reads `node.json`. Returns `None` for an empty directory.
    ///
    /// # Errors
    /// The directory was written by a newer version, is damaged, or holds other things.
    pub fn load(&self) -> Result<Option<Stored>, Error> {
        let file = self.path.join(FILE);
        if !self.env.disk.exists(&file) {
            if self.env.disk.exists(&self.path.join(RECOVERING)) {
                return Err(Error::Refused(format!(
                    "{}: `weir recover` was interrupted: run it again",
                    self.path.display()
                )));
            }
            if has_wal(&self.env, &self.path) {
                return Err(damage(&file, "is missing, but the directory is not empty"));
            }
            return check_ours(&self.env, &self.path).map(|()| None);
        }
        let bytes = self.env.disk.read(&file).map_err(|e| data_dir_error(&file, "cannot be read", &e))?;
        // A process that crashed during `DataDir::save` may have left a file whose name is not synced yet.
        self.env.disk.sync_dir(&self.path).map_err(|e| data_dir_error(&self.path, "cannot be synced", &e))?;
        let is_ours = bytes.starts_with(CHECKSUM_START.as_bytes()) || has_wal(&self.env, &self.path);
        let stored = read_identity(&file, &bytes).map_err(|error| match error {
            Error::Damaged(_) if !is_ours => Error::Refused(format!(
                "{} is damaged or belongs to another program, and there is no WAL beside it: check --dir, or use \
                 an empty directory",
                file.display()
            )),
            other => other,
        })?;
        self.assume(stored.clone());
        Ok(Some(stored))
    }

    /// Replaces all of `node.json`; durable on return.
    ///
    /// # Errors
    /// Writing the file failed.
    pub fn create(&self, stored: Stored) -> Result<(), Error> {
        let _writing = self.writing.lock();
        self.write(stored)
    }

    /// Sets what [`DataDir::read`] returns, without writing it.
    pub fn assume(&self, stored: Stored) {
        *self.stored.lock() = Some(stored);
    }

    /// Replaces the identity; durable on return.
    ///
    /// # Errors
    /// Writing the file failed.
    pub fn save(&self, identity: &Identity) -> Result<(), Error> {
        let _writing = self.writing.lock();
        let local = self.stored.lock().as_ref().map(|stored| stored.local.clone()).unwrap_or_default();
        self.write(Stored { identity: identity.clone(), local })
    }

    /// Reads the current contents of `node.json`.
    ///
    /// # Panics
    /// The identity has been neither loaded nor saved.
    pub fn read<T>(&self, look: impl FnOnce(&Stored) -> T) -> T {
        look(self.stored.lock().as_ref().expect("the identity is loaded first"))
    }

    /// Changes `node.json`; durable on return. Writes nothing if `change` changes nothing.
    ///
    /// # Errors
    /// Writing the file failed. The old contents stay in effect.
    pub fn update(&self, change: impl FnOnce(&mut Stored)) -> Result<(), Error> {
        weir_env::in_place(|| {
            let _writing = self.writing.lock();
            let mut next = self.read(Stored::clone);
            change(&mut next);
            if self.read(|stored| *stored == next) { Ok(()) } else { self.write(next) }
        })
    }

    fn write(&self, stored: Stored) -> Result<(), Error> {
        let file = self.path.join(FILE);
        if self.lock.lock().is_none() {
            return Err(Error::Disk(format!("{} cannot be written: the node has stopped", file.display())));
        }
        let text = stored.encode();
        self.env
            .disk
            .write_atomic(&file, &text)
            .map_err(|e| data_dir_error(&file, "cannot be written", &e))?;
        *self.stored.lock() = Some(stored);
        Ok(())
    }
}

/// The N of a name `PREFIX-N`.
pub fn repair_number(name: &str, prefix: &str) -> Option<u32> {
    name.strip_prefix(prefix)?.parse().ok()
}

/// Whether a directory with this entry still counts as empty.
pub fn is_ignored(name: &str) -> bool {
    name == "LOCK"
        || name == "lost+found"
        || name.starts_with("before-recovery-")
        || repair_number(name, DAMAGED_PREFIX).is_some()
}

fn has_wal(env: &Env, path: &Path) -> bool {
    env.disk.exists(&path.join("wal").join("owner"))
}

/// A directory without a node's files must be empty, apart from traces of an interrupted first start.
fn check_ours(env: &Env, path: &Path) -> Result<(), Error> {
    if env.disk.exists(&path.join(FILE)) || has_wal(env, path) {
        return Ok(());
    }
    let names = env.disk.read_dir(path).map_err(|e| data_dir_error(path, "cannot be read", &e))?;
    if names.iter().any(|name| name == RECOVERING || repair_number(name, REPLACEMENT_PREFIX).is_some()) {
        return Ok(());
    }
    let ours = |name: &str| match name {
        // The operator may have prepared an empty link or mount point for the WAL.
        "wal" => {
            env.disk.read_dir(&path.join(name)).is_ok_and(|names| names.iter().all(|name| is_ignored(name)))
        }
        _ => is_ignored(name) || name == format!("{FILE}.tmp"),
    };
    match names.iter().find(|name| !ours(name)) {
        None => Ok(()),
        Some(other) => Err(Error::Refused(format!(
            "{} has no {FILE} but is not empty (it contains {other}): check --dir. A new \
             node needs an empty directory; if this node has run here before, delete nothing and \
             see docs/failures.md",
            path.display()
        ))),
    }
}

const CHECKSUM_START: &str = "{\n  \"crc32c\": \"";
const CHECKSUM_END: &str = "\",\n";

/// Inserts a checksum as the first field of a non-empty JSON object. It covers all text after it.
fn with_checksum(object: &str) -> String {
    let rest = format!("{}\n", object.trim_start_matches("{\n"));
    format!("{CHECKSUM_START}{:08x}{CHECKSUM_END}{rest}", crc32c::crc32c(rest.as_bytes()))
}

fn checksum_is_right(text: &[u8]) -> bool {
    let rest = text.strip_prefix(CHECKSUM_START.as_bytes()).and_then(|text| text.split_at_checked(8));
    let Some((stored, rest)) = rest else { return false };
    let Some(rest) = rest.strip_prefix(CHECKSUM_END.as_bytes()) else { return false };
    format!("{:08x}", crc32c::crc32c(rest)).as_bytes() == stored
}

fn damage(file: &Path, what: &str) -> Error {
    Error::Damaged(format!(
        "{} {what}. Start this node with --replace to rebuild it from the other nodes. Do not restore an older \
         copy; see docs/failures.md",
        file.display()
    ))
}

fn read_identity(file: &Path, bytes: &[u8]) -> Result<Stored, Error> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let damaged = |e: &dyn std::fmt::Display| damage(file, &format!("is damaged ({e})"));
    let Format { format } = serde_json::from_slice(bytes).map_err(|e| damaged(&e))?;
    let newest = DIR_FORMAT + Level::NEWEST.0 - 1;
    // Check the format before the checksum, because another format may compute the checksum differently.
    if !(DIR_FORMAT..=newest).contains(&format) {
        return Err(Error::Refused(format!(
            "{} was written with data format {format}, this build reads {DIR_FORMAT} to {newest} (up to format \
             level {}): start it with the version of weir that wrote it",
            file.display(),
            Level::NEWEST
        )));
    }
    if !checksum_is_right(bytes) {
        return Err(damaged(&"checksum mismatch"));
    }
    let stored: Stored = serde_json::from_slice(bytes).map_err(|e| damaged(&e))?;
    let identity = &stored.identity;
    if let Some(founder) = identity.founder()
        && founder.id != identity.id
    {
        return Err(damaged(&format!(
            "the node ID is {}, but the cluster was bootstrapped with {} as {}",
            identity.id, identity.name, founder.id
        )));
    }
    Ok(stored)
}

/// Refuses settings that an initial member cannot follow. A node that joined adopts the cluster's.
fn check_against_founding(config: &Config, identity: &Identity) -> Result<(), Error> {
    let (Some(founding), Some(founder)) = (&identity.founding, identity.founder()) else { return Ok(()) };
    let ports = (founder.member.port, founder.member.port.saturating_add(PEER_PORT_OFFSET));
    if let Err(remedy) = identity.level().require(Feature::Membership)
        && (config.effective_advertise_port(), config.effective_peer_port()) != ports
    {
        return Err(Error::Refused(format!(
            "{} must keep --port {} and peer port {} for now, because {remedy}",
            config.name, ports.0, ports.1
        )));
    }
    if config.durability != founding.durability {
        return Err(Error::Refused(format!(
            "--durability {} does not match the cluster, which was bootstrapped with {}: it cannot \
             change, so use the original value",
            config.durability.name(),
            founding.durability.name()
        )));
    }
    Ok(())
}

/// Whether two lists name the same nodes at the same addresses, in any order.
pub fn same_members(a: &[Member], b: &[Member]) -> bool {
    let sorted = |list: &[Member]| {
        let mut list = list.to_vec();
        list.sort();
        list
    };
    sorted(a) == sorted(b)
}

/// Formats the members in the syntax of `--cluster`.
pub fn list(members: &[Member]) -> String {
    members.iter().map(Member::to_string).collect::<Vec<_>>().join(",")
}

/// 40 random hex digits.
pub fn draw_hex(rng: &dyn Rng) -> String {
    let mut bytes = [0; 20];
    rng.fill(&mut bytes);
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_config::Sources;

    fn config(flags: &[(&str, &str)]) -> Config {
        let flags = flags.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        Config::load(&Sources { flags, ..Sources::default() }).unwrap()
    }

    const LIST: &str = "n1=h:7001,n2=h:7002,n3=h:7003";

    fn member(dir: &DataDir, config: &Config) -> Identity {
        let mut identity = dir.identity(config).unwrap();
        identity.phase = Phase::Member;
        identity.founding = Some(Founding {
            level: Level::FIRST,
            cluster_id: "c".repeat(40),
            nodes: config
                .cluster
                .iter()
                .map(|m| Founder {
                    key: None,
                    location: None,
                    id: if m.name == config.name { identity.id.clone() } else { "1".repeat(40) },
                    advertise: m.host.clone(),
                    member: m.clone(),
                })
                .collect(),
            shards: 3,
            replicas: 3,
            durability: Durability::Always,
            stream_node_max_entries: 100,
            stream_node_max_bytes: 4096,
        });
        dir.save(&identity).unwrap();
        identity
    }

    #[test]
    fn an_identity_is_generated_once_and_then_loaded() {
        let temp = tempfile::tempdir().unwrap();
        let env = Env::system();
        let config = config(&[("name", "n2"), ("cluster", LIST)]);
        let dir = DataDir::claim(&env, &temp.path().join("a/b")).unwrap();
        let first = dir.identity(&config).unwrap();
        assert_eq!((first.id.len(), first.phase), (40, Phase::Joining));
        let stored = member(&dir, &config);
        assert_eq!(dir.identity(&config).unwrap(), stored);
        assert_eq!((stored.id, stored.founding.unwrap().number_of("n2")), (first.id, Some(2)));
    }

    #[test]
    fn a_directory_that_does_not_fit_is_refused_in_one_clear_line() {
        let temp = tempfile::tempdir().unwrap();
        let env = Env::system();
        let dir = DataDir::claim(&env, temp.path()).unwrap();
        let refused = |flags: &[(&str, &str)]| {
            let text = dir.identity(&config(flags)).unwrap_err().to_string();
            assert!(!text.contains('\n'), "{text}");
            text
        };
        let again = DataDir::claim(&env, temp.path()).err().unwrap().to_string();
        assert!(again.contains("in use by another running process"), "{again}");

        env.disk.write_atomic(&temp.path().join("photo.jpg"), b"x").unwrap();
        assert!(refused(&[("name", "n1")]).contains("is not empty (it contains photo.jpg)"));
        env.disk.remove_file(&temp.path().join("photo.jpg")).unwrap();

        member(&dir, &config(&[("name", "n1"), ("cluster", LIST)]));
        assert!(
            refused(&[("name", "n2"), ("cluster", LIST)]).contains("holds the data of node n1, not of n2")
        );
        let text = refused(&[("name", "n1"), ("cluster", LIST), ("durability", "os")]);
        assert!(
            text.contains("--durability os does not match the cluster, which was bootstrapped with always")
        );
        let moved =
            [("name", "n1"), ("port", "7005"), ("cluster", "n9=h:1"), ("shards", "5"), ("replicas", "5")];
        assert_eq!(dir.identity(&config(&moved)).unwrap().level(), Level::NEWEST);
        dir.update(|stored| stored.identity.set_level(Level::FIRST)).unwrap();
        assert!(refused(&moved).contains("weir upgrade finalize"));

        let file = temp.path().join(FILE);
        env.disk.write_atomic(&file, br#"{"format": 99, "something": "new"}"#).unwrap();
        assert!(refused(&[("name", "n1")]).contains("data format 99, this build reads 2"));
        env.disk.write_atomic(&file, b"{").unwrap();
        assert!(refused(&[("name", "n1")]).contains("is damaged"));
    }

    #[test]
    fn opening_a_level_1_directory_provides_a_key_and_writes_nothing() {
        let (temp, env) = (tempfile::tempdir().unwrap(), Env::system());
        let config = Config { bootstrap_level: Some(1), ..config(&[("name", "n1"), ("cluster", LIST)]) };
        let dir = DataDir::claim(&env, temp.path()).unwrap();
        let old =
            Stored { identity: Identity { origin: None, ..member(&dir, &config) }, local: Local::default() };
        dir.create(old.clone()).unwrap();
        assert_eq!(dir.identity(&config).unwrap().format, DIR_FORMAT);
        assert!(dir.read(|stored| stored.local.secret_key.is_some()));
        assert_eq!(dir.load().unwrap(), Some(old));
    }

    #[test]
    fn an_identity_that_was_changed_anywhere_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        let env = Env::system();
        let config = config(&[("name", "n1"), ("cluster", LIST)]);
        let dir = DataDir::claim(&env, temp.path()).unwrap();
        let stored = member(&dir, &config);
        let file = temp.path().join(FILE);
        let good = env.disk.read(&file).unwrap();
        for at in 0..good.len() {
            let mut bytes = good.clone();
            bytes[at] ^= 1 << (at % 7);
            env.disk.write_atomic(&file, &bytes).unwrap();
            let refused = dir.identity(&config).err();
            assert!(refused.is_some(), "byte {at}: {}", String::from_utf8_lossy(&bytes));
        }
        // This file has a valid checksum, but its ID is not among the members of the cluster that it names.
        dir.save(&Identity { id: "2".repeat(40), ..stored }).unwrap();
        let text = dir.identity(&config).unwrap_err().to_string();
        assert!(text.contains("the node ID is 2222"), "{text}");
    }
}
