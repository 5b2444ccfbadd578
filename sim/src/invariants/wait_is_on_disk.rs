//! When WAIT returns k, the write is already durable on the simulated disks of at least k other nodes, so it would
//! survive a power loss of all nodes.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "wait_is_on_disk";

/// `answered` is the reply of WAIT. `holders` is the number of nodes, besides the one that replied, on whose disk the
/// write is durable.
pub(crate) fn check(key: &str, token: u64, answered: u64, holders: usize) -> Result<(), Evidence> {
    if answered <= holders as u64 {
        return Ok(());
    }
    Err(evidence!(
        "{key}: WAIT returned {answered} for token {token}, but only {holders} other nodes have it on disk"
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use weir_env::{Disk, OpenMode};

    use super::*;
    use crate::world::disk::SimDisk;

    #[test]
    fn a_write_that_two_chunks_of_a_snapshot_share_is_found() {
        let disk = SimDisk::new(1);
        let mut file = disk.open(Path::new("/snapshot"), OpenMode::CreateNew).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let header = [&b"WEIRSNP\n"[..], &[0; 24], b"\x01\0\0\0\0\0\0\0L"].concat();
        file.write_at(&[&header[..], b"\x02\0\0\0crc1~7\x01\0\0\0crc2~"].concat(), 0).unwrap();
        file.sync_data().unwrap();
        assert!(disk.holds_stably(b"~7~") && !disk.holds_stably(b"~8~"));
    }

    #[test]
    fn a_count_of_a_write_that_is_not_synced_is_seen() {
        let disk = SimDisk::new(1);
        let path = Path::new("/wal");
        let mut file = disk.open(path, OpenMode::CreateNew).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        file.write_at(b"...~7~...", 0).unwrap();
        let holders = |disk: &SimDisk| usize::from(disk.holds_stably(b"~7~"));
        assert!(check("k", 7, 1, holders(&disk)).is_err());
        file.sync_data().unwrap();
        assert!(check("k", 7, 1, holders(&disk)).is_ok());
        assert!(check("k", 7, 2, holders(&disk)).is_err());
    }
}
