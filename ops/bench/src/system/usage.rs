//! What processes and the disk did, from `/proc` (proc(5)) and `/sys` (the kernel's Documentation/block/stat.rst).

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// Since some time in the past.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    /// User and system time of some processes together.
    pub(crate) cpu_seconds: f64,
    /// Bytes that the disk below a directory was given to write, by anybody: what the kernel counts for a process
    /// are whole folios of its page cache, which may be a thousand times what is written. 0 where the directory is on
    /// no disk.
    pub(crate) disk_bytes: f64,
}

impl Usage {
    pub(crate) fn of(pids: &[u32], dir: &Path) -> Result<Usage> {
        let mut cpu_seconds = 0.0;
        for pid in pids {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
            // Fields after the name, which is in parentheses; user time is the 12th of them, system time the 13th, in
            // hundredths of a second.
            let fields: Vec<&str> = stat.rsplit(')').next().context("stat")?.split_whitespace().collect();
            cpu_seconds += (fields[11].parse::<f64>()? + fields[12].parse::<f64>()?) / 100.0;
        }
        Ok(Usage { cpu_seconds, disk_bytes: written_to(dir)? })
    }

    pub(crate) fn since(self, before: &Usage) -> Usage {
        Usage {
            cpu_seconds: self.cpu_seconds - before.cpu_seconds,
            disk_bytes: self.disk_bytes - before.disk_bytes,
        }
    }
}

/// The CPU time of each thread of some processes, in nanoseconds. [`Usage`] counts in steps of 10 ms, which is too
/// coarse for short or idle periods.
pub(crate) struct ThreadTimes(BTreeMap<PathBuf, u64>);

impl ThreadTimes {
    pub(crate) fn of(pids: &[u32]) -> Result<ThreadTimes> {
        let mut times = BTreeMap::new();
        for pid in pids {
            for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
                let path = thread?.path().join("schedstat");
                // A thread may exit between the listing and the read.
                let Ok(stat) = std::fs::read_to_string(&path) else { continue };
                times.insert(path, stat.split(' ').next().context("schedstat")?.parse()?);
            }
        }
        anyhow::ensure!(
            !times.is_empty(),
            "this kernel has no /proc/PID/schedstat; enable CONFIG_SCHED_INFO"
        );
        Ok(ThreadTimes(times))
    }

    /// Leaves out the threads that have exited in between.
    pub(crate) fn seconds_since(&self, before: &ThreadTimes) -> f64 {
        let used = self.0.iter().map(|(thread, now)| now.saturating_sub(*before.0.get(thread).unwrap_or(&0)));
        used.sum::<u64>() as f64 / 1e9
    }
}

/// Waits briefly for the disk to fall idle, so that one system's background writes do not slow down the next system.
pub(crate) async fn wait_for_idle_disk(dir: &Path) -> Result<()> {
    const IDLE: Duration = Duration::from_millis(20);
    const WAIT_MAX: Duration = Duration::from_millis(500);
    /// More than idle servers write in that time.
    const BUSY_BYTES: f64 = 256e3;
    let began = Instant::now();
    loop {
        let before = written_to(dir)?;
        tokio::time::sleep(IDLE).await;
        if written_to(dir)? - before < BUSY_BYTES || began.elapsed() > WAIT_MAX {
            return Ok(());
        }
    }
}

/// The seventh number of a disk's statistics is sectors of 512 bytes written.
fn written_to(dir: &Path) -> Result<f64> {
    let device = std::fs::metadata(dir)?.dev();
    // The encoding of glibc's makedev(3).
    let major = (device >> 32) & 0xffff_f000 | (device >> 8) & 0xfff;
    let minor = (device >> 12) & 0xffff_ff00 | device & 0xff;
    let Ok(stat) = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")) else {
        return Ok(0.0);
    };
    let sectors: f64 = stat.split_whitespace().nth(6).context("block statistics")?.parse()?;
    Ok(sectors * 512.0)
}

/// Voluntary and involuntary context switches of the live threads of some processes.
pub(crate) fn context_switches(pids: &[u32]) -> Result<f64> {
    let mut switches = 0.0;
    for pid in pids {
        for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
            // A thread may exit between the listing and the read.
            let status = std::fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
            switches +=
                field(&status, "voluntary_ctxt_switches:") + field(&status, "nonvoluntary_ctxt_switches:");
        }
    }
    Ok(switches)
}

/// Calls of the `read` and `write` families, which do not include `recv` and `send`.
pub(crate) fn read_and_write_calls(pids: &[u32]) -> Result<f64> {
    let mut calls = 0.0;
    for pid in pids {
        let io = std::fs::read_to_string(format!("/proc/{pid}/io"))?;
        calls += field(&io, "syscr:") + field(&io, "syscw:");
    }
    Ok(calls)
}

/// Bytes that a process has read from files, whether or not the kernel had cached them.
pub(crate) fn bytes_read(pid: u32) -> Result<f64> {
    Ok(field(&std::fs::read_to_string(format!("/proc/{pid}/io"))?, "rchar:"))
}

/// Bytes that a process has caused to be written to storage, less those that were truncated before they got there.
pub(crate) fn bytes_written(pid: u32) -> Result<f64> {
    let io = std::fs::read_to_string(format!("/proc/{pid}/io"))?;
    Ok(field(&io, "write_bytes:") - field(&io, "cancelled_write_bytes:"))
}

fn field(text: &str, name: &str) -> f64 {
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0.0)
}

/// Memory of a process that is in RAM, in bytes.
pub(crate) fn resident_bytes(pid: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).context("VmRSS")?;
    Ok(line.split_whitespace().nth(1).context("VmRSS")?.parse::<f64>()? * 1024.0)
}
