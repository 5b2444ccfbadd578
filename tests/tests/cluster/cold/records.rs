//! Job records whose results exceed `maxmemory`.

use super::damage::{damage, wait_repaired};
use super::{start_limited, value, wait_cold};
use anyhow::Result;
use weir_harness::connection::show;
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, ask_value, leader_of, plain, script};
use weir_resp::Value;

const JOBS: u64 = 100;
const VALUES_PER_RESULT: u64 = 50;

fn result(job: u64) -> String {
    (0..VALUES_PER_RESULT).map(|part| value(job * VALUES_PER_RESULT + part)).collect()
}

async fn finish_jobs(cluster: &Cluster) {
    let client = &mut plain(cluster, 0).await;
    script(client, "XGROUP CREATE q g 0 MKSTREAM => OK\nXGROUP POLICY q g ACKWAIT 1h => OK").await;
    for job in 0..JOBS {
        script(client, &format!("XSUBMIT q g {job} FIELDS 1 k a => [{job}, added]")).await;
        let Value::Array(taken) = ask_value(client, "XTAKE q g ann").await else { panic!("no job") };
        let Value::Array(fields) = &taken[0] else { panic!("{}", show(&taken[0])) };
        let (result, receipt) = (result(job), show(&fields[3]));
        script(client, &format!("XSETTLE q g DONE NOTE result {result} RECEIPTS 1 {receipt} => [ok]")).await;
    }
}

async fn assert_results(cluster: &Cluster, after: &str) {
    let client = &mut plain(cluster, 0).await;
    for job in 0..JOBS {
        let record = ask(client, &format!("XJOB q NOTES IDS 1 {job}")).await;
        assert!(record.contains(&result(job)), "job {job} after {after}: {record:.200}");
    }
}

#[tokio::test]
async fn results_on_disk_survive_damage_a_slot_move_a_backup_and_a_switchover() -> Result<()> {
    let (cluster, other) = tokio::join!(start_limited(3, 1), start_limited(1, 2));
    finish_jobs(&cluster).await;

    let leader = leader_of(&cluster, "q").await;
    wait_cold(&cluster, leader, JOBS * VALUES_PER_RESULT).await;
    damage(&cluster, leader)?;
    assert_results(&cluster, "damage").await;
    wait_repaired(&cluster, leader).await;

    cluster.operate(0, "slots move --key q --to new --accept-crossslot-errors").await?;
    assert_results(&cluster, "a slot move").await;

    let copy = cluster.dir.path().join("copy");
    let output = cluster.weir(0, &format!("backup create {}", copy.display())).await?;
    assert!(output.success(), "{output}");
    other.operate(0, &format!("backup restore {}", copy.display())).await?;
    assert_results(&other, "a restore").await;

    script(&mut plain(&other, 0).await, "DEL q => 1").await;
    other.operate(0, &format!("standby start {}", cluster.url(0))).await?;
    other.operate(0, "standby promote").await?;
    assert_results(&other, "a switchover").await;
    Ok(())
}
