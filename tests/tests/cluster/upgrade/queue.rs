//! The load of a job queue with a policy, timers and RETAIN-UNACKED, for upgrades from format level 6 or later.

use super::release::LEVEL_8;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use weir_harness::client::ClusterClient;
use weir_harness::connection::{show, words};
use weir_harness::testing::PATIENCE;

const POISON_EVERY: u64 = 20;
const TIMER_EVERY: u64 = 3;
/// Commands whose outcome level 7 or 8 corrects. Until the finalize, new nodes must compute what old ones do.
const CORRECTED: &str = "XADD {q}old * f v; XGROUP SETID {q}old g $; XADD {q}old * f v; \
    XREADGROUP GROUP g w STREAMS {q}old >; XGROUP DELCONSUMER {q}old g w; XTRIM {q}old MAXLEN 5; \
    ZADD {q}z 1 a 2 b 3 c; ZRANGESTORE {q}part {q}z [b [c BYLEX; ZREMRANGEBYLEX {q}z [b (c";
/// A queue with the state whose handling level 9 changes: a paused key among finished jobs, jobs without a key, a limit in
/// bytes, filters and error texts.
const STUCK_SETUP: &str = "XGROUP CREATE {q}stuck g 0 MKSTREAM; XGROUP CREATE {q}stuck few 0; \
    XCFGSET {q}stuck RETAIN-UNACKED yes; XCFGSET {q}stuck RETAIN-BYTES 8000; XGROUP POLICY {q}stuck few FILTER k 1 none; \
    XGROUP POLICY {q}stuck g ACKWAIT 1000 BACKOFF 50 JITTER 20 MAXDELIVER 2 DEADLETTER {q}failed KEYFIELD k PRIORITYFIELD p; \
    XGROUP PAUSE {q}stuck g KEY 0";

struct Queue {
    client: ClusterClient,
    handled: BTreeSet<u64>,
}

impl Queue {
    async fn run(&mut self, commands: &str) -> String {
        let mut last = String::new();
        for command in commands.split(';') {
            last = show(&self.client.insist("q", &words(command), PATIENCE).await.expect(command));
        }
        last
    }

    async fn work_around_stuck_key(&mut self, job: u64) {
        self.run(&format!("XADD {{q}}stuck * k {} p {}; XADD {{q}}stuck * n {job}", job % 10, job % 3)).await;
        let taken = self.run("XTRIM {q}stuck MAXLEN 100 ACKED; XTAKE {q}stuck g w COUNT 5").await;
        let outcome = if job % 5 < 2 { "FAIL ERROR declined" } else { "DONE" };
        for (receipt, _) in taken.split("receipt, ").skip(1).filter_map(|rest| rest.split_once(',')) {
            self.run(&format!("XSETTLE {{q}}stuck g {outcome} RECEIPTS 1 {receipt}")).await;
        }
    }

    async fn work(&mut self) {
        for (id, job) in jobs_in(&self.run("XREADGROUP GROUP g w COUNT 10 STREAMS q >").await) {
            if job % POISON_EVERY != 0 {
                self.handled.insert(job);
                self.run(&format!("XACK q g {id}")).await;
            }
        }
    }
}

/// The ID and number of each job in a reply.
fn jobs_in(reply: &str) -> Vec<(&str, u64)> {
    let words: Vec<_> = reply.split(['[', ']', ',', ' ']).filter(|word| !word.is_empty()).collect();
    let jobs = words.windows(3).filter(|words| words[1] == "job");
    jobs.map(|words| (words[0], words[2].parse().expect("a number"))).collect()
}

/// Adds and handles jobs until `stop` is set, then checks that each was handled or dead-lettered, and has left the queue.
pub(super) async fn run(addresses: Vec<String>, level: u32, stop: Arc<AtomicBool>) {
    let mut queue = Queue { client: ClusterClient::new(&addresses, PATIENCE), handled: BTreeSet::new() };
    for key in ["q", "{q}old"] {
        queue.run(&format!("XGROUP CREATE {key} g 0 MKSTREAM; XCFGSET {key} RETAIN-UNACKED yes")).await;
    }
    queue.run("XGROUP POLICY q g ACKWAIT 1000 BACKOFF 50 MAXDELIVER 3 DEADLETTER {q}dead").await;
    queue.run("XGROUP POLICY {q}old g BACKOFF 60000").await;
    let has_receipts = level >= LEVEL_8.level;
    if has_receipts {
        queue.run(STUCK_SETUP).await;
    }
    let mut jobs = 0;
    while !stop.load(Ordering::Relaxed) {
        jobs += 1;
        let add = match jobs % TIMER_EVERY {
            0 => format!("{CORRECTED}; XSCHEDULE ADD q t{jobs} IN 500 job {jobs}"),
            _ => format!("XADD q IDMP p {jobs} * job {jobs}"),
        };
        queue.run(&add).await;
        if has_receipts {
            queue.work_around_stuck_key(jobs).await;
        }
        queue.work().await;
    }
    let drain = async {
        while queue.run("XSCHEDULE LEN q").await != "0" || queue.run("XLEN q").await != "0" {
            queue.work().await;
        }
    };
    tokio::time::timeout(PATIENCE, drain).await.expect("the queue empties");
    let mut dead: Vec<_> =
        jobs_in(&queue.run("XRANGE {q}dead - +").await).iter().map(|(_, job)| *job).collect();
    dead.sort_unstable();
    println!("{jobs} jobs: {} handled, {} dead letters", queue.handled.len(), dead.len());
    assert!(!dead.is_empty());
    assert_eq!(dead, (1..=jobs).filter(|job| !queue.handled.contains(job)).collect::<Vec<_>>());
}
