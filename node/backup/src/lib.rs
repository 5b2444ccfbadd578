//! Backups and the continuous archive of Weir.
