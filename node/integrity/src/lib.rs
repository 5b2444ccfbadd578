//! Rollback detection and replica checksums of Weir.
