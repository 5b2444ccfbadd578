//! Turns a data directory into a cluster member: by bootstrap, by joining, or by replacing a dead node.
//!
//! A [`Candidate`] polls its seeds. If one belongs to a cluster, it asks that node for admission. Otherwise it takes part
//! in the bootstrap of `weir_cluster::bootstrap`. Meanwhile a lobby on the client ports serves `WEIR INIT`.
//! A [`Repair`] gives a damaged directory a new identity, and [`locate`] finds the addresses of a member that restarts.

mod admit;
mod candidate;
mod directory;
mod enroll;
mod lobby;
mod location;
mod own_host;
mod progress;
mod repair;
mod seeds;
mod settings;

pub use candidate::Candidate;
pub use directory::{check_fence, open_directory};
pub use enroll::{Outcome, enroll};
pub use lobby::ClientPort;
pub use location::locate;
pub use repair::Repair;
pub use settings::adapt_settings;
