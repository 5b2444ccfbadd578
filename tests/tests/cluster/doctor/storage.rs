//! Data directories in memory, and without direct IO.

use super::{cases, doctor};
use crate::environment::wait_for_log;
use std::os::unix::fs::symlink;
use std::path::Path;
use weir_harness::testing::{ask, assert_has, connect, prepare};

/// Starts a node whose data is in `directory`, and checks what INFO, the log and the doctor report.
async fn expect_reported(directory: &Path, is_volatile: bool) {
    let probe = directory.join("probe");
    let mut write = std::process::Command::new("dd");
    write.args(["if=/dev/zero", "bs=4096", "count=1", "oflag=direct"]).arg(format!("of={}", probe.display()));
    let has_direct_io = write.output().unwrap().status.success();
    let mut cluster = prepare(1, "");
    std::fs::create_dir(directory.join("data")).unwrap();
    symlink(directory.join("data"), cluster.data(0)).unwrap();
    cluster.start_all().await.unwrap();

    let info = ask(&mut connect(&cluster, 0).await, "INFO persistence").await;
    assert_has(&info, &format!("wal_volatile:{}", u8::from(is_volatile)));
    assert_has(&info, &format!("wal_direct_io:{}", u8::from(has_direct_io)));
    let report = doctor(&cluster, "").await;
    for (code, expected) in [("volatile-storage", is_volatile), ("no-direct-io", !has_direct_io)] {
        assert_eq!(cases(&report, code).len(), usize::from(expected), "{code} in {report:#}");
        if expected {
            wait_for_log(&cluster.log(0), code).await;
        }
    }
}

#[tokio::test]
async fn a_data_directory_on_tmpfs_is_reported_and_one_on_a_disk_is_not() {
    for (parent, is_volatile) in [("/dev/shm", true), (env!("CARGO_TARGET_TMPDIR"), false)] {
        let directory = tempfile::tempdir_in(parent).unwrap();
        expect_reported(directory.path(), is_volatile).await;
    }
}
