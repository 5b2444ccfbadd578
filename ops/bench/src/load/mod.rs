//! A closed loop: every connection sends, waits for its replies, sends again.

pub(crate) mod entries;
pub(crate) mod jetstream;
pub(crate) mod keys;
pub(crate) mod nats;
pub(crate) mod open;
pub(crate) mod speech;
pub(crate) mod target;
pub(crate) mod wire;
pub(crate) mod work;

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::BytesMut;
use hdrhistogram::Histogram;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use crate::load::target::Target;
use speech::{Answer, Speech};
use work::{Job, Work};

/// A reply that takes longer than this ends the measurement.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// So much is read at once, if it is there.
const INPUT_BYTES: usize = 32 << 10;

/// How many connections, and how many commands each sends at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) connections: usize,
    pub(crate) pipeline: usize,
}

/// What is measured of appends when nothing is chosen.
pub(crate) const LOADS: [Load; 4] = [
    Load { connections: 1, pipeline: 1 },
    Load { connections: 50, pipeline: 1 },
    Load { connections: 200, pipeline: 1 },
    Load { connections: 50, pipeline: 16 },
];

impl Load {
    /// Reads `50x16`.
    pub(crate) fn parse(text: &str) -> Result<Load> {
        let parts = text.split_once('x').and_then(|(n, p)| Some((n.parse().ok()?, p.parse().ok()?)));
        match parts {
            Some((connections @ 1.., pipeline @ 1..)) => Ok(Load { connections, pipeline }),
            _ => bail!("write CONNECTIONSxPIPELINE, such as 50x16"),
        }
    }

    pub(crate) fn name(&self) -> String {
        match (self.connections, self.pipeline) {
            (1, 1) => "1 connection".into(),
            (n, 1) => format!("{n} connections"),
            (n, p) => format!("{n} connections x {p}"),
        }
    }
}

/// What one round showed. Latency is that of a whole pipeline.
#[derive(Debug)]
pub(crate) struct Measured {
    /// Operations done after the warm-up.
    pub(crate) answered: u64,
    /// Operations done, the warm-up included.
    pub(crate) all: u64,
    pub(crate) long: Duration,
    /// User and system time of the server's processes, over the whole round.
    pub(crate) cpu_seconds: f64,
    /// What was written to the disk below the servers, over the whole round.
    pub(crate) disk_bytes: f64,
    pub(crate) latency_us: Histogram<u64>,
}

impl Measured {
    pub(crate) fn nothing(long: Duration) -> Result<Measured> {
        Ok(Measured {
            answered: 0,
            all: 0,
            long,
            cpu_seconds: 0.0,
            disk_bytes: 0.0,
            latency_us: Histogram::new(3)?,
        })
    }

    pub(crate) fn add(&mut self, part: Measured) -> Result<()> {
        self.answered += part.answered;
        self.all += part.all;
        Ok(self.latency_us.add(&part.latency_us)?)
    }

    pub(crate) fn per_second(&self) -> f64 {
        self.answered as f64 / self.long.as_secs_f64()
    }

    /// What one operation costs the server's processes together.
    pub(crate) fn cpu_us(&self) -> f64 {
        self.cpu_seconds * 1e6 / self.all.max(1) as f64
    }

    /// What one operation lets the disk write.
    pub(crate) fn disk_bytes_each(&self) -> f64 {
        self.disk_bytes / self.all.max(1) as f64
    }

    pub(crate) fn quantile_ms(&self, quantile: f64) -> f64 {
        self.latency_us.value_at_quantile(quantile) as f64 / 1e3
    }
}

/// Connections with their streams laid out.
pub(crate) struct Prepared(Vec<(Connection, Job)>);

/// Opens the connections and lays out their streams.
pub(crate) async fn prepare(target: &Target, work: Work, load: Load) -> Result<Prepared> {
    let mut ready = Vec::new();
    for (n, key) in work.streams(load.connections).iter().cycle().take(load.connections).enumerate() {
        let (address, key) = target.place(key, n);
        let mut connection = Connection::open(address, target.speech(), &key).await?;
        let mut job = Job::new(work, target.speech(), key, n);
        let (requests, answers) = job.preparation();
        connection.insist(&requests, answers).await?;
        ready.push((connection, job));
    }
    Ok(Prepared(ready))
}

/// Runs the load for `long`; a tenth of that warms up before and does not count.
pub(crate) async fn run(Prepared(ready): Prepared, load: Load, long: Duration) -> Result<Measured> {
    let warm = Instant::now() + long / 10;
    let until = warm + long;
    let tasks: Vec<_> = ready
        .into_iter()
        .map(|(connection, job)| {
            // Use one timer for all replies, because a timer per reply would cost as much as reading them.
            let work = one(connection, job, load.pipeline, warm, until);
            tokio::spawn(timeout_at(until + ANSWER_WITHIN, work))
        })
        .collect();
    let mut sum = Measured::nothing(long)?;
    for task in tasks {
        sum.add(task.await???)?;
    }
    Ok(sum)
}

async fn one(
    mut connection: Connection,
    mut job: Job,
    pipeline: usize,
    warm: Instant,
    until: Instant,
) -> Result<Measured> {
    let mut measured = Measured::nothing(until - warm)?;
    loop {
        let began = Instant::now();
        if began >= until {
            return Ok(measured);
        }
        let mut moved = false;
        for (bytes, answers) in job.next(pipeline) {
            for answer in connection.exchange(&bytes, answers).await? {
                match answer {
                    Answer::Done => {}
                    Answer::Moved(to) => {
                        moved = true;
                        connection.address = to;
                    }
                    Answer::Error(text) => anyhow::bail!("{}: {text}", connection.address),
                }
            }
        }
        if moved {
            connection.reopen().await?;
            continue;
        }
        let done = pipeline as u64;
        measured.all += done;
        if began >= warm {
            measured.answered += done;
            measured.latency_us.record(u64::try_from(began.elapsed().as_micros())?)?;
        }
    }
}

/// One client's connection.
pub(crate) struct Connection {
    address: String,
    speech: Speech,
    key: String,
    stream: TcpStream,
    input: BytesMut,
}

impl Connection {
    pub(crate) async fn open(address: String, speech: Speech, key: &str) -> Result<Connection> {
        let stream = TcpStream::connect(&address).await.with_context(|| address.clone())?;
        let input = BytesMut::with_capacity(INPUT_BYTES);
        let mut connection = Connection { address, speech, key: key.to_owned(), stream, input };
        connection.greet().await?;
        Ok(connection)
    }

    async fn reopen(&mut self) -> Result<()> {
        self.stream = TcpStream::connect(&self.address).await?;
        self.input.clear();
        self.greet().await
    }

    async fn greet(&mut self) -> Result<()> {
        self.stream.set_nodelay(true)?;
        let Some((greeting, end)) = self.speech.greeting(&self.key) else { return Ok(()) };
        self.stream.write_all(greeting.as_bytes()).await?;
        while !self.input.ends_with(end) {
            let read = timeout(ANSWER_WITHIN, self.stream.read_buf(&mut self.input)).await??;
            anyhow::ensure!(read > 0, "{} closed the connection", self.address);
        }
        self.input.clear();
        Ok(())
    }

    /// Sends `bytes` and waits for `answers` replies. The caller sets the timeout.
    async fn exchange(&mut self, bytes: &[u8], answers: usize) -> Result<Vec<Answer>> {
        self.stream.write_all(bytes).await?;
        let mut got = Vec::with_capacity(answers);
        loop {
            while got.len() < answers
                && let Some(answer) = self.speech.answer(&mut self.input)?
            {
                got.push(answer);
            }
            if got.len() == answers {
                return Ok(got);
            }
            self.input.reserve(INPUT_BYTES);
            let read = self.stream.read_buf(&mut self.input).await?;
            anyhow::ensure!(read > 0, "{} closed the connection", self.address);
        }
    }

    /// As [`Connection::exchange`], where redirects are followed and an error ends the measurement.
    pub(crate) async fn insist(&mut self, bytes: &[u8], answers: usize) -> Result<()> {
        loop {
            let got = timeout(ANSWER_WITHIN, self.exchange(bytes, answers)).await??;
            match got.into_iter().find(|answer| *answer != Answer::Done) {
                None => return Ok(()),
                Some(Answer::Moved(to)) => {
                    self.address = to;
                    self.reopen().await?;
                }
                Some(Answer::Error(text)) => anyhow::bail!("{}: {text}", self.address),
                Some(Answer::Done) => unreachable!("looked for others"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// A server whose first reply is an error.
    async fn failing_server() -> Target {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut client, _) = listener.accept().await.unwrap();
            client.read_u8().await.unwrap();
            client.write_all(b"-OOM full\r\n").await.unwrap();
            _ = client.read_to_end(&mut Vec::new()).await;
        });
        Target::Single(address, Speech::Resp)
    }

    #[tokio::test]
    async fn an_error_reply_fails_closed_and_open_loops() {
        let (load, long) = (LOADS[0], ANSWER_WITHIN);
        let prepared = prepare(&failing_server().await, Work::Append, load).await.unwrap();
        let error = run(prepared, load, long).await.unwrap_err();
        assert!(error.to_string().ends_with("OOM full"), "{error}");

        let schedule = open::Schedule::new(100, 1, long);
        let paced = open::run(&failing_server().await, &keys::spread(1), schedule, long).await;
        assert_eq!(paced.err().unwrap().to_string(), "OOM full");
    }
}
