//! The errors that keep a node from starting or running. Each message is one line with the cause and the remedy.

use std::io;
use std::path::Path;

/// An error for the operator. Errors for clients are replies instead.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] weir_config::ConfigError),
    /// The node refuses to run, for example because that would be unsafe. The message says what to do.
    #[error("{0}")]
    Refused(String),
    /// A file of this node is damaged or missing, or the node is fenced after a rollback.
    #[error("{0}")]
    Damaged(String),
    /// The cluster has removed this node. Not a failure: starting it again cannot help.
    #[error("{0}")]
    Removed(String),
    /// A file or directory of this node failed.
    #[error("{0}")]
    Disk(String),
    /// A port could not be opened.
    #[error("{0}")]
    Listen(String),
    /// The log failed or is damaged.
    #[error("{0}")]
    Store(#[from] weir_store::Error),
    /// A Raft group failed to start, or has stopped.
    #[error("{0}")]
    Raft(#[from] weir_raft::Error),
}

impl Error {
    /// Classifies the reason for which a running node stopped. Released interfaces, such as
    /// [`weir_raft::GroupStatus::stopped`], carry that reason only as text.
    pub fn of_stop(why: String) -> Error {
        if weir_store::Error::describes_damage(&why) { Error::Damaged(why) } else { Error::Refused(why) }
    }

    /// Whether this node's own data is lost or cannot be trusted, so that `--replace` may rebuild it.
    pub fn is_damage(&self) -> bool {
        match self {
            Error::Damaged(_) => true,
            Error::Store(error) => error.is_damage(),
            Error::Raft(weir_raft::Error::Storage(text) | weir_raft::Error::Stopped(text)) => {
                weir_store::Error::describes_damage(text)
            }
            _ => false,
        }
    }
}

/// What an IO error on the data directory means for an operator.
pub fn data_dir_error(path: &Path, what: &str, e: &io::Error) -> Error {
    let path = path.display();
    Error::Disk(match e.kind() {
        io::ErrorKind::ResourceBusy => {
            format!(
                "data directory {path} is in use by another running process: stop that process, or \
                 check --dir"
            )
        }
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            format!(
                "{path} {what}: it is read-only for this user ({e}); check its owner, permissions and \
                 mount options, and --dir"
            )
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            format!(
                "{path} {what}: the disk is full; enlarge the volume or free space outside the data \
             directory, then restart"
            )
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
            format!("{path} {what}: part of the path is a file, not a directory; check --dir")
        }
        _ => format!("{path} {what}: {e}"),
    })
}
