//! A job queue with the libraries' settings, for tests that fill a node with it.

use rand::distr::{Alphanumeric, SampleString};
use rand::{SeedableRng, rngs::StdRng};
use std::time::Duration;
use weir_harness::connection::Connection;
use weir_harness::testing::{ask, receive, script};

/// How long a queue may take to drain.
const DRAIN_TIME: Duration = Duration::from_secs(180);

/// The stream `{q}` with the group `g`. Its dead letters go to `{q}dead`, and `{q}done` counts its commits.
pub(crate) struct Queue(pub(crate) Connection);

impl Queue {
    pub(crate) async fn create(mut connection: Connection, policy: &str) -> Queue {
        let commands = format!(
            "XGROUP CREATE {{q}} g 0 MKSTREAM => OK
            XCFGSET {{q}} RETAIN-UNACKED yes => OK
            XGROUP POLICY {{q}} g ACKWAIT 1h DEADLETTER {{q}}dead {policy} => OK"
        );
        script(&mut connection, &commands).await;
        Queue(connection)
    }

    /// The reply to a command that returns a number or nil.
    pub(crate) async fn number(&mut self, command: &str) -> usize {
        let reply = ask(&mut self.0, command).await;
        if reply == "nil" { 0 } else { reply.parse().expect(&reply) }
    }

    /// Sends the lines of `commands` at once, and returns their replies.
    pub(crate) async fn pipeline(&mut self, commands: &str) -> Vec<String> {
        self.0.send_raw(commands.as_bytes()).await.expect("sent");
        let mut replies = Vec::new();
        for _ in commands.lines() {
            replies.push(receive(&mut self.0).await);
        }
        replies
    }

    /// Adds jobs with `bytes` of random text, until there are `count_max` or one gets OOM. Returns how many it added.
    pub(crate) async fn fill(&mut self, bytes: usize, count_max: usize) -> usize {
        let before = self.number("XLEN {q}").await;
        let mut rng = StdRng::seed_from_u64(before as u64);
        for first in (before..count_max).step_by(25) {
            let add =
                |n| format!("XADD {{q}} * k {} v {}\n", n % 200, Alphanumeric.sample_string(&mut rng, bytes));
            let replies = self.pipeline(&(first..first + 25).map(add).collect::<String>()).await;
            if let Some(error) = replies.iter().find(|reply| reply.starts_with('-')) {
                assert!(error.starts_with("-OOM"), "{error}");
                break;
            }
        }
        self.number("XLEN {q}").await - before
    }

    /// Takes up to `count` jobs, and returns their receipts.
    pub(crate) async fn take(&mut self, count: usize) -> Vec<String> {
        let jobs = ask(&mut self.0, &format!("XTAKE {{q}} g w COUNT {count} BLOCK 100")).await;
        assert!(!jobs.starts_with('-'), "{jobs}");
        jobs.split("receipt, ").skip(1).filter_map(|rest| Some(rest.split_once(',')?.0.to_owned())).collect()
    }

    /// Takes some jobs and settles them with `outcome`. Returns their number.
    pub(crate) async fn fail(&mut self, outcome: &str) -> usize {
        let receipts = self.take(200).await;
        if !receipts.is_empty() {
            let settle =
                format!("XSETTLE {{q}} g {outcome} RECEIPTS {} {}", receipts.len(), receipts.join(" "));
            let reply = ask(&mut self.0, &settle).await;
            assert!(reply.starts_with("[ok"), "{reply}");
        }
        receipts.len()
    }

    /// Commits each job with `write`, and returns the receipts of those that got OOM.
    pub(crate) async fn commit(&mut self, receipts: Vec<String>, write: &str) -> Vec<String> {
        let commit = |receipt| {
            format!("MULTI\nXSETTLE {{q}} g GUARD DONE RECEIPTS 1 {receipt}\nINCR {{q}}done\n{write}\nEXEC\n")
        };
        let replies = self.pipeline(&receipts.iter().map(commit).collect::<String>()).await;
        let mut refused = Vec::new();
        for (receipt, replies) in receipts.into_iter().zip(replies.chunks(5)) {
            if replies[4].starts_with('-') {
                assert!(replies.concat().contains("OOM"), "{replies:?}");
                refused.push(receipt);
            }
        }
        refused
    }

    /// Commits the jobs of `receipts` and then further ones, until `total` are done.
    pub(crate) async fn drain(&mut self, mut receipts: Vec<String>, total: usize) {
        let mut done = 0;
        let work = async {
            while done < total {
                if receipts.is_empty() {
                    receipts = self.take(200).await;
                }
                receipts = self.commit(receipts, "APPEND {q}results x").await;
                done = self.number("GET {q}done").await;
            }
        };
        let _ = tokio::time::timeout(DRAIN_TIME, work).await;
        assert_eq!(done, total, "each job commits once");
    }
}
