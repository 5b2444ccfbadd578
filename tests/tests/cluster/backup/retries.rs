//! Backups and the archive carry group policies, waiting retries, timers and `RETAIN-UNACKED`.

use super::archive::moment;
use super::{cluster, run};
use crate::retries::fixture::{await_deadlines, check, start_deadlines, write};
use weir_harness::testing::{plain, script};

#[tokio::test]
async fn a_backup_and_a_point_in_time_restore_bring_back_policies_and_timers() {
    let (old, new) = tokio::join!(cluster(1, 1), cluster(1, 2));
    let (from, to) = (&mut plain(&old, 0).await, &mut plain(&new, 0).await);
    let dir = old.dir.path().display();
    // The archive has everything in its log, and the backup in a snapshot.
    run(&old, &format!("start file://{dir}/archive"), 0).await;
    write(from).await;
    start_deadlines(from, "restored").await;
    let before = moment(from).await;
    run(&old, &format!("create {dir}/copy"), 0).await;
    script(
        from,
        "XGROUP POLICY {q}jobs g RESET => OK
         XSCHEDULE CANCEL {q}timers second => 1
         XCFGSET {q}jobs RETAIN-UNACKED no => OK",
    )
    .await;
    run(&old, "stop", 0).await;

    for source in ["copy".to_owned(), format!("archive --at {before}")] {
        run(&new, &format!("restore {dir}/{source} --yes"), 0).await;
        await_deadlines(to, "restored").await;
        check(to).await;
        script(to, "FLUSHALL => OK").await;
    }
}
