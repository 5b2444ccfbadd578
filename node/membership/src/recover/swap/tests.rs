use super::*;
use std::sync::atomic::{AtomicI64, Ordering};
use weir_env::{File, OpenMode};

const CONTENTS: [&str; 6] = ["node.json", "map", "groups/1/snapshot", "wal/owner", "wal/wal-1", "wal/wal-2"];

/// The real disk, for a process that dies after a number of operations.
struct DyingDisk {
    real: Arc<dyn Disk>,
    operations_left: AtomicI64,
}

macro_rules! forward_until_dead {
    ($($name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> io::Result<$output> {
            if self.operations_left.fetch_sub(1, Ordering::Relaxed) <= 0 {
                return Err(io::Error::other("killed"));
            }
            self.real.$name($($argument),*)
        }
    )*};
}

impl Disk for DyingDisk {
    forward_until_dead! {
        create_dir_all(path: &Path) -> ();
        read_dir(path: &Path) -> Vec<String>;
        open(path: &Path, mode: OpenMode) -> Box<dyn File>;
        rename(from: &Path, to: &Path) -> ();
        remove_file(path: &Path) -> ();
        remove_dir_all(path: &Path) -> ();
        lock_dir(path: &Path) -> Lock;
        boot_id() -> String;
        free_bytes(path: &Path) -> u64;
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.real.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.real.exists(path)
    }
}

#[tokio::test]
async fn a_swap_that_dies_at_any_step_never_exposes_a_mix_and_can_be_finished() {
    let env = Env::system();
    let report = Report { backup: "backup".into(), ..Report::default() };
    let put = |path: PathBuf, bytes: &[u8]| {
        env.disk.create_dir_all(path.parent().unwrap()).unwrap();
        env.disk.open(&path, OpenMode::CreateNew).unwrap().write_at(bytes, 0).unwrap();
    };
    let holds = |dir: &Path, bytes: &[u8]| {
        CONTENTS.iter().all(|name| env.disk.read(&dir.join(name)).is_ok_and(|found| found == bytes))
    };
    for operations in 0_i64.. {
        let temp = tempfile::tempdir().unwrap();
        let (dir, swap) = (temp.path(), Swap::new(&env, temp.path()));
        for name in CONTENTS {
            put(dir.join(name), b"old");
            match name.strip_prefix("wal/") {
                Some(name) => put(swap.wal_staging().join(name), b"new"),
                None => put(swap.staging().join(name), b"new"),
            }
        }
        let disk = Arc::new(DyingDisk { real: env.disk.clone(), operations_left: operations.into() });
        let dying = Swap { disk, dir: dir.to_owned() };
        let finished = dying.commit(&report).and_then(|()| dying.finish()).is_ok();
        if swap.interrupted().unwrap().is_some() {
            swap.finish().unwrap();
        } else if holds(dir, b"old") {
            swap.commit(&report).and_then(|()| swap.finish()).unwrap();
        }
        assert!(holds(dir, b"new") && holds(&dir.join("backup"), b"old"), "after {operations} operations");
        if finished {
            assert!(operations > 2 * CONTENTS.len() as i64 && !env.disk.exists(&swap.staging()));
            break;
        }
    }
}
