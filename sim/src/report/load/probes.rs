//! Clients that take measurements next to the load: gaps in service, the results of WAIT, and peak throughput.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    task::spawn_local,
    time::{Instant, sleep, sleep_until},
};
use weir_checker::reply::Fate;
use weir_resp::{ErrorKind, Value};

use super::{Clients, Phase, is_passing, now, words};

/// Writers per probed key.
const GAP_WRITERS: usize = 2;
const GAP_WRITE_EVERY: Duration = Duration::from_millis(10);
const WAIT_EVERY: Duration = Duration::from_millis(40);
/// Client ids start here, to keep their random choices apart.
const GAP_IDS: u64 = 1 << 20;
const WAIT_IDS: u64 = 2 << 20;
const THROUGHPUT_IDS: u64 = 3 << 20;

impl Clients {
    pub(super) fn spawn_probes(&self, host: usize) {
        spawn_local(self.clone().follow_probe_list(host));
        for number in self.on_host(host, self.spec.wait_ms.len()) {
            spawn_local(self.clone().measure_wait(number));
        }
        let writers = self.spec.writers_at_once.iter().copied().max().unwrap_or(0);
        for number in self.on_host(host, writers) {
            spawn_local(self.clone().measure_throughput(number));
        }
    }

    /// Starts this host's writers for each probe in the ledger. Resharding adds probes during the run.
    async fn follow_probe_list(self, host: usize) {
        self.reach(Phase::WarmUp).await;
        let mut started = 0;
        while self.phase.get() < Phase::ReadBack {
            let writers = self.ledger().probes.len() * GAP_WRITERS;
            for number in self.on_host(host, writers).filter(|number| *number >= started) {
                spawn_local(self.clone().measure_gaps(number));
            }
            started = writers;
            sleep(GAP_WRITE_EVERY).await;
        }
    }

    async fn measure_gaps(self, number: usize) {
        let probe = number / GAP_WRITERS;
        let key = self.ledger().probes[probe].key.clone();
        let (mut client, command) = (self.client(GAP_IDS + number as u64), capped_append(&key, "1"));
        while self.phase.get() < Phase::ReadBack {
            let sent = now();
            match client.attempt(&key, &command).await {
                Fate::Done(_) => self.ledger().probes[probe].acknowledge(sent, now()),
                Fate::Refused(error) if !is_passing(&error) => self.ledger().probes[probe].rejected = true,
                Fate::Refused(error) if ErrorKind::of(&error).is_moved() => continue,
                _ => {}
            }
            sleep(GAP_WRITE_EVERY).await;
        }
    }

    /// Appends, then asks WAIT for all other replicas with the `number`th timeout.
    async fn measure_wait(self, number: usize) {
        let (timeout_ms, others) = (self.spec.wait_ms[number], self.spec.replicas - 1);
        self.ledger().waits.insert(timeout_ms, vec![0; others + 1]);
        // WAIT covers all writes of its connection, so each shard has its own.
        let ids = (0..self.shard_keys.len())
            .map(|shard| WAIT_IDS + (number * self.shard_keys.len() + shard) as u64);
        let mut clients: Vec<_> = ids.map(|id| self.client(id)).collect();
        let wait = words(&["WAIT", &others.to_string(), &timeout_ms.to_string()]);
        let mut rng = StdRng::seed_from_u64(self.seed ^ timeout_ms);
        self.reach(Phase::Load).await;
        while self.phase.get() == Phase::Load {
            let shard = rng.random_range(0..clients.len());
            let (key, client) = (&self.shard_keys[shard], &mut clients[shard]);
            client.patience = self.spec.reply_timeout;
            let appended = client.attempt(key, &capped_append(key, "1")).await;
            if let (Fate::Done(_), Some(leader)) = (appended, client.leader_of(key)) {
                let timeout = Duration::from_millis(timeout_ms.min(u32::MAX.into()));
                let deadline = Instant::now() + timeout;
                client.patience += timeout;
                if let Fate::Done(Value::Int(count)) = client.attempt_at(&leader, &wait).await {
                    // A shard has an extra voter while a replica moves.
                    let count = (count.unsigned_abs() as usize).min(others);
                    self.ledger().waits.entry(timeout_ms).and_modify(|counts| counts[count] += 1);
                }
                // Otherwise there would be more calls while WAIT succeeds than while it times out.
                sleep_until(deadline).await;
            }
            sleep(WAIT_EVERY).await;
        }
    }

    /// One writer of the throughput test, with one request in flight.
    async fn measure_throughput(self, number: usize) {
        let mut client = self.client(THROUGHPUT_IDS + number as u64);
        let key = format!("bound-{number}-{}", client.rng().random::<u32>());
        let command = capped_append(&key, &"x".repeat(self.spec.entry_bytes));
        while self.phase.get() == Phase::Setup {
            let began = now();
            if number < self.writers.get()
                && let Fate::Done(_) = client.attempt(&key, &command).await
            {
                self.ledger().throughput.push(now() - began);
            } else {
                sleep(Duration::from_millis(1)).await;
            }
        }
    }
}

fn capped_append(key: &str, value: &str) -> Vec<String> {
    words(&["XADD", key, "MAXLEN", "~", "1000", "*", "a", value])
}
