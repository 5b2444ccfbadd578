//! The summary of a run: its faults, the writes that are not safe to repeat, and the jobs that are unfinished or dead.

use super::jobs::Jobs;
use super::ledger::{Event, Ledger, UnsafeWrites, short};
use super::schedule::Fault;
use crate::cli::input::FAULT_SEED;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use weir_admin::{Name, format_table, printable};

/// The most rows of a table. The JSON has all.
const ROWS_MAX: usize = 10;

const NO_CLIENTS: &str = "weir: injected no faults, because no client has connected to WEIR_URL. The libraries' test servers \
                          start clusters of their own, and print their own reports.";
const PENDING_REMEDY: &str = "Pending jobs were delivered, and failed or were never acknowledged. A group with a policy retries \
                              them while a worker runs. In another, read them with the ID 0, or claim them with XAUTOCLAIM.";
const UNTESTED_HANDLER: &str = "A consumer that retries its XACK gets no job twice. To test that its handler is idempotent, run a \
                                second one that keeps calling XAUTOCLAIM.";
const WAITING_REMEDY: &str =
    "Waiting jobs were never delivered. Keep the consumers running, also after a connection error.";
const DEAD_REMEDY: &str =
    "Dead jobs have used up their attempts, or failed for good. Fix the error, or allow more attempts.";
const REPEAT_REMEDY: &str = "Jobs have returned to their group after their handler had run. Handlers must be idempotent: record \
                             the job's ID together with its effect.";

#[derive(Serialize)]
pub(super) struct Report {
    seed: u64,
    has_had_clients: bool,
    /// The writes, deliveries and transactions that have succeeded.
    writes: u64,
    faults: BTreeMap<Fault, u64>,
    /// The first faults.
    timeline: Vec<Event>,
    unsafe_writes: Vec<UnsafeWrites>,
    #[serde(flatten)]
    jobs: Jobs,
}

impl Report {
    pub(super) fn new(seed: u64, ledger: &Ledger) -> Report {
        Report {
            seed,
            has_had_clients: ledger.first_connection.is_some(),
            writes: ledger.operations,
            faults: ledger.counts.clone(),
            timeline: ledger.timeline.clone(),
            unsafe_writes: ledger.unsafe_writes().cloned().collect(),
            jobs: ledger.jobs.clone(),
        }
    }

    fn write_faults(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (total, seed) = (self.faults.values().sum::<u64>(), self.seed);
        let counted = |count: u64, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        let (faults, writes) = (counted(total, "fault"), counted(self.writes, "write"));
        writeln!(
            f,
            "weir: injected {faults} into {writes}; --seed {seed} or {FAULT_SEED}={seed} repeats the choices"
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
        if self.faults.contains_key(&Fault::RepeatedDelivery) {
            writeln!(f, "  {REPEAT_REMEDY}")?;
        }
        if self.faults.contains_key(&Fault::LostAcknowledgement) {
            writeln!(f, "  {UNTESTED_HANDLER}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.has_had_clients {
            return f.write_str(NO_CLIENTS);
        }
        self.write_faults(f)?;
        let name = |name: &Name| short(&name.0).to_string();
        let Jobs { unfinished_jobs, dead_jobs, jobs_error } = &self.jobs;

        let rows = self.unsafe_writes.iter().map(|row| {
            let [unanswered, twice, maybe] =
                [row.unanswered, row.twice, row.maybe_twice].map(|count| count.to_string());
            [row.command.clone(), row.key.to_string(), row.db.to_string(), unanswered, twice, maybe]
        });
        let headings = ["COMMAND", "KEY", ">DB", ">LOST REPLIES", ">APPLIED TWICE", ">MAYBE TWICE"];
        let remedies = self.unsafe_writes.iter().map(|row| row.remedy);
        write_section(
            f,
            "Writes that lost their reply, and are not safe to repeat",
            headings,
            rows,
            remedies,
        )?;

        let rows = unfinished_jobs.iter().map(|row| {
            let group = row.group.as_ref().map_or_else(|| "-".to_owned(), name);
            [name(&row.stream), row.db.to_string(), group, row.waiting.to_string(), row.pending.to_string()]
        });
        let remedies = unfinished_jobs.iter().flat_map(|row| {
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

        let rows = dead_jobs
            .iter()
            .map(|row| [name(&row.stream), row.db.to_string(), row.jobs.to_string(), name(&row.last_error)]);
        write_section(f, "Dead jobs", ["STREAM", ">DB", ">JOBS", "LAST ERROR"], rows, [DEAD_REMEDY])?;

        let is_clean = self.unsafe_writes.is_empty() && unfinished_jobs.is_empty() && dead_jobs.is_empty();
        match jobs_error {
            Some(error) => {
                write!(f, "\nUnfinished and dead jobs may be missing: {}", printable(error.as_bytes()))
            }
            None if is_clean && self.writes > 0 => {
                write!(
                    f,
                    "\nNo write that is known to be unsafe lost its reply, and no job is waiting, pending or dead."
                )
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
