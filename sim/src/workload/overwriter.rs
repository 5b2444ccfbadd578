//! One writer of a plan's [`Load`]: overwrites its keys in turn at a steady rate, and reads them back at the end.

use std::{collections::BTreeMap, time::Duration};

use rand::RngExt;
use tokio::time::{Instant, sleep, sleep_until};
use weir_checker::reply::{Fate, is_passing};
use weir_resp::ErrorKind;

use super::{Phase, Worker, words};
use crate::world::conditions::Load;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A value that was written to a key.
struct Version {
    token: u64,
    bytes: u64,
    /// An attempt had an unknown outcome, so it may still overwrite a later version.
    in_doubt: bool,
}

impl Version {
    fn value(&self) -> String {
        format!("{:015}.", self.token).repeat(self.bytes as usize / 16)
    }
}

/// `tag` is the hash tag of all keys of this writer.
pub(super) async fn run(mut me: Worker, load: Load, tag: String) {
    me.client.never_stray();
    me.client.patience = Duration::from_secs(1) + 2 * me.stage.write_time;
    let mut possible: BTreeMap<String, Vec<Version>> = BTreeMap::new();
    for number in (0..load.keys_per_writer).cycle() {
        if me.stage.phase.get() >= Phase::Heal {
            break;
        }
        let key = format!("{{{tag}}}{}.{number}", me.name);
        let bytes = me.client.rng().random_range(load.value_bytes_max * 3 / 4..=load.value_bytes_max);
        let next = Instant::now() + Duration::from_millis(bytes * load.writers * 1000 / load.bytes_per_s);
        let version = me.overwrite(&key, bytes).await;
        let versions = possible.entry(key).or_default();
        versions.retain(|older| older.in_doubt);
        versions.push(version);
        sleep_until(next).await;
    }
    if me.client.rng().random() {
        // A forwarded reply has to cross the link between two nodes.
        me.use_plain_ports(|_| true, me.client.patience);
    }
    for (key, versions) in possible {
        let reply = me.client.insist(&key, &words(&["GET", &key])).await;
        let found = reply.as_ref().ok().and_then(|reply| reply.bytes());
        if !found.is_some_and(|found| versions.iter().any(|version| version.value().as_bytes() == &found[..]))
        {
            me.stage
                .recorder
                .violation("adds_are_kept", format!("{key} does not hold its last acknowledged value"));
        }
    }
}

impl Worker {
    /// Repeats one SET until it is acknowledged.
    async fn overwrite(&mut self, key: &str, bytes: u64) -> Version {
        let mut version = Version { token: self.stage.recorder.token(), bytes, in_doubt: false };
        let command = ["SET".to_owned(), key.to_owned(), version.value()];
        let request = format!("SET {key} ({bytes} bytes)");
        self.begin_request(request.clone());
        loop {
            let fate = self.client.attempt(key, &command).await;
            self.stage.trace.line(&self.name, format_args!("{request} > {fate:?}"));
            match fate {
                Fate::Done(_) => break,
                Fate::Unknown(_) => version.in_doubt = true,
                Fate::Refused(error) if ErrorKind::of(&error) == ErrorKind::OutOfMemory => {
                    self.stage.reports.borrow_mut().refusal = Some(error);
                }
                Fate::Refused(error) if !is_passing(&error) => {
                    self.stage.recorder.violation("errors_are_expected", format!("{request}: {error}"));
                }
                Fate::Refused(_) | Fate::Unreachable => {}
            }
            sleep(RETRY_PAUSE).await;
        }
        self.end_request();
        version
    }
}
