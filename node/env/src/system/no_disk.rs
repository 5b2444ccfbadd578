//! The file system on Windows, where only the client runs. It reads certificates, and stores nothing.

use std::any::Any;
use std::io;
use std::path::Path;

use crate::{Disk, File, OpenMode};

pub(super) struct SystemDisk;

fn unsupported<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "a Weir node stores data only on Linux and macOS"))
}

impl Disk for SystemDisk {
    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        unsupported()
    }

    fn read_dir(&self, _: &Path) -> io::Result<Vec<String>> {
        unsupported()
    }

    fn open(&self, _: &Path, _: OpenMode) -> io::Result<Box<dyn File>> {
        unsupported()
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        unsupported()
    }

    fn copy_rights(&self, _: &Path, _: &Path) -> io::Result<()> {
        unsupported()
    }

    fn make_private(&self, _: &Path) -> io::Result<()> {
        unsupported()
    }

    fn remove_file(&self, _: &Path) -> io::Result<()> {
        unsupported()
    }

    fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        unsupported()
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        unsupported()
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn lock_dir(&self, _: &Path) -> io::Result<Box<dyn Any + Send>> {
        unsupported()
    }

    fn boot_id(&self) -> io::Result<String> {
        unsupported()
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        unsupported()
    }

    fn total_bytes(&self, _: &Path) -> io::Result<u64> {
        unsupported()
    }
}
