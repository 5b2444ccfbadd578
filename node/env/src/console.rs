//! Standard output and standard error that never block or fail the caller.
//!
//! Each stream has a bounded queue and a thread that writes it out. Lines are dropped and counted when the queue is
//! full (nobody reads the pipe) or the write fails (closed pipe, full disk, lost terminal).

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// New lines are dropped while this many bytes are queued.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Extra room for [`Console::write_urgent`].
const URGENT_BYTES_MAX: usize = 256 << 10;
/// Pause before another write to a full, non-blocking descriptor.
const RETRY: Duration = Duration::from_millis(10);

/// Standard output.
pub static STDOUT: LazyLock<Console> = LazyLock::new(|| Console::start("stdout", io::stdout()));
/// Standard error.
pub static STDERR: LazyLock<Console> = LazyLock::new(|| Console::start("stderr", io::stderr()));

static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Number of lines that this process has dropped, on both streams.
pub fn dropped_lines() -> u64 {
    DROPPED.load(Relaxed)
}

/// A queued output stream. Each write is one line, queued or dropped as a whole.
pub struct Console(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    filled: Condvar,
    drained: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// Includes the lines that are being written.
    bytes: usize,
    is_closed: bool,
}

impl Console {
    fn start(name: &str, out: impl Write + Send + 'static) -> Console {
        let shared = Arc::new(Shared::default());
        let writer = shared.clone();
        let thread = std::thread::Builder::new().name(name.to_owned());
        if let Err(error) = thread.spawn(move || writer.write_to(out)) {
            let _ = writeln!(io::stderr(), "weir: cannot start the {name} thread: {error}; see `ulimit -u`");
        }
        Console(shared)
    }

    /// Queues a line even if ordinary lines have filled the queue. For fatal errors and other rare messages.
    pub fn write_urgent(&self, line: &str) {
        drop(self.push(format!("{line}\n").as_bytes(), QUEUE_BYTES_MAX + URGENT_BYTES_MAX));
    }

    /// Queues a line of any size, and discards all later ones. For a result that a script reads from the end.
    pub fn write_last(&self, line: &str) {
        self.push(format!("{line}\n").as_bytes(), usize::MAX).is_closed = true;
    }

    /// Waits until the queue is empty, for at most `limit`. Call it before the process exits.
    pub fn drain(&self, limit: Duration) {
        self.0.drained.wait_while_for(&mut self.0.queue.lock(), |queue| queue.bytes > 0, limit);
    }

    /// Returns the queue, which is still locked.
    fn push(&self, line: &[u8], bytes_max: usize) -> MutexGuard<'_, Queue> {
        let mut queue = self.0.queue.lock();
        if queue.bytes + line.len() > bytes_max {
            DROPPED.fetch_add(1, Relaxed);
        } else if !queue.is_closed {
            queue.bytes += line.len();
            queue.lines.push_back(line.to_vec());
            self.0.filled.notify_one();
        }
        queue
    }
}

impl Write for &Console {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        drop(self.push(line, QUEUE_BYTES_MAX));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    fn write_to(&self, mut out: impl Write) {
        let mut queue = self.queue.lock();
        loop {
            let Some(line) = queue.lines.pop_front() else {
                self.drained.notify_all();
                self.filled.wait(&mut queue);
                continue;
            };
            if MutexGuard::unlocked(&mut queue, || write_line(&mut out, &line)).is_err() {
                DROPPED.fetch_add(1, Relaxed);
            }
            queue.bytes -= line.len();
        }
    }
}

/// Like `write_all`, but also waits on a descriptor that the parent process made non-blocking.
fn write_line(out: &mut impl Write, mut line: &[u8]) -> io::Result<()> {
    while !line.is_empty() {
        match out.write(line) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => line = &line[written..],
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(RETRY),
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn a_full_pipe_drops_whole_lines_but_not_a_fatal_error() {
        let (reader, writer) = io::pipe().unwrap();
        let console = Console::start("test", writer);
        let line = "x".repeat(1023);
        for _ in 0..4096 {
            (&console).write_all(format!("{line}\n").as_bytes()).unwrap();
        }
        console.write_urgent("fatal");
        let lines = BufReader::new(reader).lines().map(Result::unwrap);
        let written: Vec<_> = lines.take_while(|read| read != "fatal").collect();
        assert!(written.len() < 4096 && written.iter().all(|read| *read == line));
        assert_eq!(written.len() as u64 + dropped_lines(), 4096);
    }

    #[test]
    fn nothing_follows_the_last_line() {
        let (reader, mut writer) = io::pipe().unwrap();
        let console = Console::start("test", writer.try_clone().unwrap());
        console.write_urgent("before");
        console.write_last("last");
        console.write_urgent("urgent");
        (&console).write_all(b"log\n").unwrap();
        console.drain(Duration::from_secs(60));
        writer.write_all(b"end\n").unwrap();
        let lines = BufReader::new(reader).lines().map(Result::unwrap);
        assert_eq!(lines.take_while(|read| read != "end").collect::<Vec<_>>(), ["before", "last"]);
    }
}
