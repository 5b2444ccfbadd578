//! The control plane: changes of the cluster map, and the background tasks that nodes run together.

pub(crate) mod address;
pub mod announce;
pub(crate) mod balance;
pub(crate) mod error;
pub(crate) mod files;
pub(crate) mod health;
pub(crate) mod map;
pub(crate) mod metadata;
pub(crate) mod migration;
mod revocation;
pub(crate) mod scripts;
pub(crate) mod settings;
pub(crate) mod standby;
pub mod users;
