//! Counts the system calls of running processes with `perf stat`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

/// The calls that are counted separately. A `*` matches the variants of a call.
pub(crate) const KINDS: [&str; 11] = [
    "futex",
    "epoll_*wait",
    "read",
    "write",
    "writev",
    "recv*",
    "send*",
    "pwrite*",
    "f*sync",
    "sched_yield",
    "madvise",
];
const ALL: &str = "raw_syscalls:sys_enter";
const PREFIX: &str = "syscalls:sys_enter_";

/// A running `perf stat`. It exits when dropped, because its input closes.
pub(crate) struct Counter(Child);

impl Counter {
    /// Returns once counting has begun; `None` if `perf` is missing or may not use tracepoints.
    pub(crate) fn start(pids: &[u32]) -> Option<Counter> {
        let events: Vec<String> = KINDS.iter().map(|kind| format!("{PREFIX}{kind}")).collect();
        let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
        let mut child = Command::new("perf")
            .args(["stat", "-x", ",", "-e", ALL, "-e", &events.join(","), "-p", &pids.join(",")])
            .args(["--", "sh", "-c", "echo counting; exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .ok()?;
        let mut line = String::new();
        _ = BufReader::new(child.stdout.as_mut()?).read_line(&mut line);
        if line.is_empty() {
            _ = child.wait();
            return None;
        }
        Some(Counter(child))
    }

    /// The number of all calls, and that of each of [`KINDS`].
    pub(crate) fn finish(self) -> Result<(f64, [f64; KINDS.len()])> {
        let output = self.0.wait_with_output().context("perf stat")?;
        let text = String::from_utf8_lossy(&output.stderr);
        let (all, kinds) = parse(&text);
        ensure!(all > 0.0, "perf stat counted nothing: {text}");
        Ok((all, kinds))
    }
}

/// Reads lines of the form `count,unit,event,...`.
fn parse(text: &str) -> (f64, [f64; KINDS.len()]) {
    let count = |pattern: &str| -> f64 {
        let matches = |event: &str| match pattern.split_once('*') {
            Some((start, end)) => event.starts_with(start) && event.ends_with(end),
            None => event == pattern,
        };
        let counts = text.lines().filter_map(|line| {
            let mut columns = line.split(',');
            let count: f64 = columns.next()?.parse().ok()?;
            matches(columns.nth(1)?).then_some(count)
        });
        counts.fold(0.0, |sum, count| sum + count)
    };
    (count(ALL), KINDS.map(|kind| count(&format!("{PREFIX}{kind}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variants_of_a_call_are_summed() {
        let (all, kinds) = parse(
            "90,,raw_syscalls:sys_enter,1,100.00,,\n7,,syscalls:sys_enter_write,1,100.00,,\n\
             5,,syscalls:sys_enter_writev,1,100.00,,\n1,,syscalls:sys_enter_fsync,1,100.00,,\n\
             2,,syscalls:sys_enter_fdatasync,1,100.00,,\n<not counted>,,syscalls:sys_enter_futex,0,100.00,,\n",
        );
        let counted: Vec<_> = KINDS.into_iter().zip(kinds).filter(|(_, count)| *count > 0.0).collect();
        assert_eq!((all, counted), (90.0, vec![("write", 7.0), ("writev", 5.0), ("f*sync", 3.0)]));
    }
}
