//! Parsed `WEIR` commands.

use weir_admin::Operation;

/// A subcommand of `WEIR`.
#[derive(Debug, PartialEq, Eq)]
pub enum WeirCall {
    /// STATUS.
    Status,
    /// DRAIN, UNDRAIN, REMOVE, REBALANCE, MOVESLOTS and FINALIZE.
    Operate {
        /// The change.
        operation: Operation,
        /// Only plan it.
        dry_run: bool,
    },
    /// INIT.
    Init {
        /// Only plan it.
        dry_run: bool,
    },
    /// VERIFY.
    Verify,
    /// PEERPORT.
    PeerPort,
}
