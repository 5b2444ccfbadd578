//! The summary of a run: its faults, the writes that were applied again, and the jobs that are unfinished or dead.

use super::cluster::Cluster;
use super::ledger::{Event, Repeats, short};
use super::relay::Injector;
use super::schedule::Fault;
use anyhow::Context;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;
use weir_admin::{Name, StreamList, StreamQuery, format_table};
use weir_env::time::{sleep, timeout};
use weir_resp::Connection;

/// The most rows of a table. The JSON has all.
const ROWS_MAX: usize = 10;
/// The time limit for listing the streams, which may have to wait for an election.
const LIST_MAX: Duration = Duration::from_secs(20);
const LIST_RETRY: Duration = Duration::from_millis(100);

const PENDING_REMEDY: &str = "Pending jobs were delivered, and failed or were never acknowledged. Consumers must reclaim them \
                              with XAUTOCLAIM, unless the group has a policy: XGROUP POLICY STREAM GROUP ACKWAIT 30s.";
const WAITING_REMEDY: &str =
    "Waiting jobs were never delivered. Keep the consumers running, also after a connection error.";
const DEAD_REMEDY: &str = "Dead jobs have used up their attempts. To read their errors, run again with --dir DIR, then \
                           `weir dev --dir DIR` and `weir dlq list`.";

#[derive(Serialize)]
pub(super) struct Report {
    seed: u64,
    has_had_clients: bool,
    /// The writes, deliveries and transactions that have taken effect.
    writes: u64,
    faults: BTreeMap<Fault, u64>,
    /// The first faults.
    timeline: Vec<Event>,
    applied_again: Vec<Repeats>,
    unfinished_jobs: Vec<Unfinished>,
    dead_jobs: Vec<Dead>,
    /// Why the jobs are not listed, or not all of them.
    jobs_error: Option<String>,
}

#[derive(Serialize)]
struct Unfinished {
    stream: Name,
    db: u8,
    /// `None` if the stream has no group yet.
    group: Option<Name>,
    waiting: u64,
    pending: u64,
}

#[derive(Serialize)]
struct Dead {
    stream: Name,
    db: u8,
    jobs: u64,
    dead_letter_stream: Name,
}

impl Report {
    pub(super) async fn collect(seed: u64, injector: &Injector) -> Report {
        let listed =
            timeout(LIST_MAX, list_streams(&injector.cluster)).await.context("the cluster has not replied");
        let ledger = injector.ledger.lock();
        let mut report = Report {
            seed,
            has_had_clients: ledger.first_connection.is_some(),
            writes: ledger.operations,
            faults: ledger.counts.clone(),
            timeline: ledger.timeline.clone(),
            applied_again: ledger.repeats.values().cloned().collect(),
            unfinished_jobs: Vec::new(),
            dead_jobs: Vec::new(),
            jobs_error: None,
        };
        match listed.flatten() {
            Ok(list) => report.add_jobs(&list),
            Err(error) => report.jobs_error = Some(error.to_string()),
        }
        report
    }

    fn add_jobs(&mut self, list: &StreamList) {
        if list.totals.streams > list.streams.len() as u64 {
            self.jobs_error =
                Some(format!("only the {} streams with the largest backlogs were read", list.streams.len()));
        }
        let mut seen = BTreeSet::new();
        for row in &list.streams {
            let (stream, db) = (&row.key, row.db);
            let unfinished =
                |group, waiting, pending| Unfinished { stream: stream.clone(), db, group, waiting, pending };
            let groups =
                row.groups.iter().map(|group| unfinished(Some(group.name.clone()), group.lag, group.pending));
            let without_group = row.groups.is_empty().then(|| unfinished(None, row.lag, 0));
            self.unfinished_jobs
                .extend(groups.chain(without_group).filter(|jobs| jobs.waiting > 0 || jobs.pending > 0));
            // Several streams may share one for their dead letters.
            for letters in row
                .dead_letters
                .iter()
                .filter(|letters| letters.length > 0 && seen.insert((db, &letters.key)))
            {
                let dead_letter_stream = letters.key.clone();
                self.dead_jobs.push(Dead {
                    stream: stream.clone(),
                    db,
                    jobs: letters.length,
                    dead_letter_stream,
                });
            }
        }
    }

    fn write_faults(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (total, writes) = (self.faults.values().sum::<u64>(), self.writes);
        if !self.has_had_clients {
            return writeln!(f, "weir: injected no faults, because no client has connected to WEIR_URL");
        }
        writeln!(
            f,
            "weir: injected {total} faults into {writes} writes; --seed {} repeats the choices",
            self.seed
        )?;
        if total == 0 {
            return Ok(());
        }
        let row = |event: &Event| {
            [format!("{:.2}", event.seconds), event.fault.name().to_owned(), event.detail.clone()]
        };
        write!(f, "\n{}", table([">SECONDS", "FAULT", "DETAIL"], self.timeline.iter().map(row)))?;
        if total > self.timeline.len() as u64 {
            let counts: Vec<String> =
                self.faults.iter().map(|(fault, count)| format!("{} {count}", fault.name())).collect();
            writeln!(f, "... in all: {}", counts.join(", "))?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_faults(f)?;
        let name = |name: &Name| short(&name.0).to_string();

        let rows = self.applied_again.iter().map(|row| {
            [
                row.command.clone(),
                row.key.to_string(),
                row.db.to_string(),
                row.twice.to_string(),
                row.maybe_twice.to_string(),
            ]
        });
        let remedies = self.applied_again.iter().map(|row| row.remedy);
        let title = "Writes that were sent again after a lost reply";
        write_section(f, title, ["COMMAND", "KEY", ">DB", ">APPLIED TWICE", ">MAYBE TWICE"], rows, remedies)?;

        let rows = self.unfinished_jobs.iter().map(|row| {
            let group = row.group.as_ref().map_or_else(|| "-".to_owned(), name);
            [name(&row.stream), row.db.to_string(), group, row.waiting.to_string(), row.pending.to_string()]
        });
        let remedies = self.unfinished_jobs.iter().flat_map(|row| {
            [(row.pending > 0).then_some(PENDING_REMEDY), (row.waiting > 0).then_some(WAITING_REMEDY)]
                .into_iter()
                .flatten()
        });
        write_section(
            f,
            "Unfinished jobs",
            ["STREAM", ">DB", "GROUP", ">WAITING", ">PENDING"],
            rows,
            remedies,
        )?;

        let rows = self.dead_jobs.iter().map(|row| {
            [name(&row.stream), row.db.to_string(), row.jobs.to_string(), name(&row.dead_letter_stream)]
        });
        write_section(f, "Dead jobs", ["STREAM", ">DB", ">JOBS", "IN"], rows, [DEAD_REMEDY])?;

        let is_clean =
            self.applied_again.is_empty() && self.unfinished_jobs.is_empty() && self.dead_jobs.is_empty();
        match &self.jobs_error {
            Some(error) => write!(
                f,
                "\nUnfinished and dead jobs may be missing: {}",
                weir_admin::printable(error.as_bytes())
            ),
            None if is_clean && self.writes > 0 => {
                write!(f, "\nNo retry was applied twice, and no job is unfinished or dead.")
            }
            None => Ok(()),
        }
    }
}

/// Writes nothing if there are no rows.
fn write_section<const N: usize>(
    f: &mut fmt::Formatter<'_>,
    title: &str,
    headings: [&str; N],
    rows: impl ExactSizeIterator<Item = [String; N]>,
    remedies: impl IntoIterator<Item = &'static str>,
) -> fmt::Result {
    let count = rows.len();
    if count == 0 {
        return Ok(());
    }
    write!(f, "\n{title}:\n{}", table(headings, rows.take(ROWS_MAX)))?;
    if count > ROWS_MAX {
        writeln!(f, "... and {} more, which --json lists", count - ROWS_MAX)?;
    }
    BTreeSet::from_iter(remedies).iter().try_for_each(|remedy| writeln!(f, "  {remedy}"))
}

/// A heading that starts with `>` aligns its column to the right.
fn table<const N: usize>(headings: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let first = headings.map(|heading| heading.trim_start_matches('>').to_owned());
    format_table(&Vec::from_iter(std::iter::once(first).chain(rows)), |at| headings[at].starts_with('>'))
}

async fn list_streams(cluster: &Cluster) -> anyhow::Result<StreamList> {
    let (stream, password) = cluster.connect_directly().context("the first node is down")?;
    let mut connection = Connection::new(stream);
    if !password.is_empty() {
        connection.send(&["AUTH", password]).await?;
        connection.receive().await?;
    }
    loop {
        connection
            .send(&StreamQuery { count: StreamQuery::ROWS_MAX, ..StreamQuery::default() }.command())
            .await?;
        let reply = connection.receive().await?;
        if let Some(error) = reply.error() {
            anyhow::bail!("{}", String::from_utf8_lossy(error));
        }
        let list: StreamList = serde_json::from_slice(reply.bytes().context("the reply is not a string")?)?;
        if list.missing_shards.is_empty() {
            return Ok(list);
        }
        sleep(LIST_RETRY).await;
    }
}
