//! An open loop: appends leave on a fixed schedule, whether or not earlier ones have been acknowledged.
//!
//! Latency counts from the scheduled time, so an append that leaves late is not measured as fast (coordinated omission).
//! A thread does the sending, because tokio's timers have a granularity of one millisecond.

use std::io::{ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use super::speech::{Answer, Speech};
use super::{ANSWER_WITHIN, Connection, INPUT_BYTES, Measured};
use crate::load::target::Target;

/// Unacknowledged appends per connection. Further appends wait in the generator, and that time counts as latency.
const IN_FLIGHT_MAX: u64 = 256;
/// Shortest sleep of the sender, which limits the CPU time that it takes from the servers.
const SLEEP_MIN: Duration = Duration::from_micros(50);
/// Time to open the connections before the first append is due.
const LEAD_TIME: Duration = Duration::from_millis(30);

/// Evenly spaced appends that take turns among the connections. The first tenth of `long` is added as a warm-up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    origin: Instant,
    per_second: u64,
    connections: u64,
    long: Duration,
}

impl Schedule {
    pub(crate) fn new(per_second: u32, connections: usize, long: Duration) -> Schedule {
        let origin = Instant::now() + LEAD_TIME;
        Schedule { origin, per_second: per_second.into(), connections: connections as u64, long }
    }

    /// Number of appends on a connection, including the warm-up.
    pub(crate) fn count(&self, connection: usize) -> u64 {
        self.due_by(connection, self.end())
    }

    /// Records that the `index`-th append of a connection completed at `now`.
    pub(crate) fn record(
        &self,
        measured: &mut Measured,
        connection: usize,
        index: u64,
        now: Instant,
    ) -> Result<()> {
        measured.all += 1;
        measured.answered += u64::from((self.warm()..self.end()).contains(&now));
        self.record_latency(&mut measured.latency_us, connection, index, now)
    }

    fn record_latency(
        &self,
        into: &mut Histogram<u64>,
        connection: usize,
        index: u64,
        now: Instant,
    ) -> Result<()> {
        let due = self.due(connection, index);
        if due >= self.warm() {
            into.record(u64::try_from((now - due).as_micros())?)?;
        }
        Ok(())
    }

    fn warm(&self) -> Instant {
        self.origin + self.long / 10
    }

    fn end(&self) -> Instant {
        self.warm() + self.long
    }

    fn due(&self, connection: usize, index: u64) -> Instant {
        let position = index * self.connections + connection as u64;
        self.origin + Duration::from_nanos((position * 1_000_000_000).div_ceil(self.per_second))
    }

    /// Number of appends on a connection that are due at or before `now`.
    fn due_by(&self, connection: usize, now: Instant) -> u64 {
        let Some(elapsed) = now.min(self.end()).checked_duration_since(self.origin) else { return 0 };
        let all = (elapsed.as_nanos() * u128::from(self.per_second) / 1_000_000_000) as u64 + 1;
        all.saturating_sub(connection as u64).div_ceil(self.connections)
    }
}

/// The result of one run of a schedule.
pub(crate) struct Paced {
    /// `answered` counts the replies that arrived before the schedule ended.
    pub(crate) measured: Measured,
    /// Median time by which appends left after they were due, which is part of their latency.
    pub(crate) send_delay_ms: f64,
}

/// Appends to `keys` on schedule, with one connection per key.
///
/// Appends that are still unsent `patience` after the end are dropped, and count with the time that they had waited.
pub(crate) async fn run(
    target: &Target,
    keys: &[String],
    schedule: Schedule,
    patience: Duration,
) -> Result<Paced> {
    let speech = target.speech();
    let (mut senders, mut receivers) = (Vec::new(), Vec::new());
    for (number, key) in keys.iter().enumerate() {
        let (address, key) = target.place(key, number);
        let (append, replies) = speech.append(&key);
        ensure!(replies == 1, "an open loop needs exactly one reply per append");
        let socket = Connection::open(address, speech, &key).await?.stream.into_std()?;
        let acknowledged = Arc::new(AtomicU64::new(0));
        let (total, watched) = watch::channel(schedule.count(number));
        let stream = TcpStream::from_std(socket.try_clone()?)?;
        let receiver = Receiver { stream, speech, acknowledged: acknowledged.clone(), total: watched };
        receivers.push(receiver.run(schedule, number));
        let appends = append.repeat(IN_FLIGHT_MAX as usize);
        senders.push(Sender { socket, appends, sent: 0, acknowledged, total });
    }
    let sending = std::thread::spawn(move || send(senders, schedule, patience));
    let limit = schedule.long * 2 + patience + ANSWER_WITHIN;
    let parts = timeout(limit, try_join_all(receivers)).await.context("appends were not acknowledged")??;
    let (delays_us, dropped_us) = sending.join().expect("the sender does not panic")?;
    let mut measured = Measured { latency_us: dropped_us, ..Measured::nothing(schedule.long)? };
    for part in parts {
        measured.add(part)?;
    }
    Ok(Paced { measured, send_delay_ms: delays_us.value_at_quantile(0.5) as f64 / 1e3 })
}

struct Sender {
    socket: std::net::TcpStream,
    /// [`IN_FLIGHT_MAX`] copies of the append.
    appends: Vec<u8>,
    sent: u64,
    acknowledged: Arc<AtomicU64>,
    /// Number of replies that the receiver has to wait for.
    total: watch::Sender<u64>,
}

impl Sender {
    fn write(&mut self, count: u64) -> Result<()> {
        let mut bytes = &self.appends[..self.appends.len() / IN_FLIGHT_MAX as usize * count as usize];
        while !bytes.is_empty() {
            match self.socket.write(bytes) {
                Ok(written) => bytes = &bytes[written..],
                // The socket shares its non-blocking mode with the receiver.
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(SLEEP_MIN),
                Err(error) => return Err(error.into()),
            }
        }
        self.sent += count;
        Ok(())
    }
}

/// Returns the delays of the appends that were sent, and the waiting times of those that were dropped.
fn send(
    mut senders: Vec<Sender>,
    schedule: Schedule,
    patience: Duration,
) -> Result<(Histogram<u64>, Histogram<u64>)> {
    remove_timer_slack();
    let (mut delays_us, mut dropped_us) = (Histogram::new(3)?, Histogram::new(3)?);
    while Instant::now() < schedule.end() + patience {
        for (number, sender) in senders.iter_mut().enumerate() {
            ensure!(!sender.total.is_closed() || sender.sent == schedule.count(number), "the run has failed");
            let now = Instant::now();
            let until = schedule.due_by(number, now).min(sender.acknowledged.load(Relaxed) + IN_FLIGHT_MAX);
            for index in sender.sent..until {
                schedule.record_latency(&mut delays_us, number, index, now)?;
            }
            sender.write(until - sender.sent)?;
        }
        let unfinished =
            senders.iter().enumerate().filter(|(number, sender)| sender.sent < schedule.count(*number));
        let Some(next) = unfinished.map(|(number, sender)| schedule.due(number, sender.sent)).min() else {
            break;
        };
        std::thread::sleep(next.saturating_duration_since(Instant::now()).max(SLEEP_MIN));
    }
    let now = Instant::now();
    for (number, sender) in senders.iter().enumerate() {
        sender.total.send_replace(sender.sent);
        for index in sender.sent..schedule.count(number) {
            schedule.record_latency(&mut dropped_us, number, index, now)?;
        }
    }
    Ok((delays_us, dropped_us))
}

/// Stops Linux from extending this thread's sleeps by up to 50 µs. If that fails, the send delay shows it.
fn remove_timer_slack() {
    if let Ok(path) = std::fs::read_link("/proc/thread-self")
        && let Some(thread) = path.file_name()
    {
        _ = std::fs::write(format!("/proc/{}/timerslack_ns", thread.display()), "1");
    }
}

struct Receiver {
    stream: TcpStream,
    speech: Speech,
    acknowledged: Arc<AtomicU64>,
    total: watch::Receiver<u64>,
}

impl Receiver {
    async fn run(mut self, schedule: Schedule, number: usize) -> Result<Measured> {
        let mut measured = Measured::nothing(schedule.long)?;
        let mut input = BytesMut::new();
        while measured.all < *self.total.borrow_and_update() {
            input.reserve(INPUT_BYTES);
            tokio::select! {
                read = self.stream.read_buf(&mut input) => ensure!(read? > 0, "the server closed the connection"),
                Ok(()) = self.total.changed() => {}
            }
            let now = Instant::now();
            while let Some(answer) = self.speech.answer(&mut input)? {
                let index = measured.all;
                match answer {
                    Answer::Done => schedule.record(&mut measured, number, index, now)?,
                    Answer::Moved(to) => bail!("the leader changed to {to} during an open loop"),
                    Answer::Error(text) => bail!("{text}"),
                }
            }
            self.acknowledged.store(measured.all, Relaxed);
        }
        Ok(measured)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn appends_are_evenly_spaced_and_take_turns() {
        let schedule = Schedule::new(1000, 4, SECOND);
        let due_ms = |connection, index| (schedule.due(connection, index) - schedule.origin).as_millis();
        assert_eq!([due_ms(0, 0), due_ms(1, 0), due_ms(3, 0), due_ms(0, 1), due_ms(2, 10)], [0, 1, 3, 4, 42]);
        assert_eq!([0, 1, 2, 3].map(|connection| schedule.count(connection)), [276, 275, 275, 275]);
    }

    #[test]
    fn an_append_is_never_due_early_or_after_the_end() {
        let schedule = Schedule::new(3001, 12, SECOND);
        for connection in 0..12 {
            for index in 0..schedule.count(connection) {
                let due = schedule.due(connection, index);
                assert_eq!(schedule.due_by(connection, due - Duration::from_nanos(1)), index);
                assert_eq!(schedule.due_by(connection, due), index + 1);
            }
            assert_eq!(schedule.due_by(connection, schedule.end() + SECOND), schedule.count(connection));
        }
    }

    #[test]
    fn a_stall_counts_for_every_append_that_was_due_during_it() {
        let schedule = Schedule::new(1000, 1, SECOND);
        let mut measured = Measured::nothing(SECOND).unwrap();
        for index in 0..schedule.count(0) {
            schedule.record(&mut measured, 0, index, schedule.end()).unwrap();
        }
        assert_eq!((measured.all, measured.answered, measured.latency_us.len()), (1101, 0, 1001));
        assert_eq!(measured.quantile_ms(0.5).round(), 500.0);
    }
}
