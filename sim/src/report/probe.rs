//! `weir-sim probe`: how long a sync and a round trip take on this machine, in the words of a report's file.

use std::{
    io::{BufRead, BufReader, Error, Read, Result, Write},
    net::{TcpListener, TcpStream, ToSocketAddrs},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
    time::{Duration, Instant},
};

use serde::Serialize;

/// What the log's writer does at least: part of a page of a file that is there already.
const WRITE_BYTES: usize = 512;
const FILE_BYTES: u64 = 8 << 20;
const ROUND_TRIP_BYTES: usize = 64;
/// Pause between pings, so that both machines are woken as by a light load.
const PING_PAUSE: Duration = Duration::from_millis(5);
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: u64 = 4096;
/// Fewer than this say nothing about the slowest in a thousand.
const SAMPLES_MIN: usize = 20;

/// Arguments of `weir-sim probe`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Directory on the disk to measure.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Duration of each measurement (disk, then network).
    #[arg(long, default_value_t = 5, value_parser = parse_seconds)]
    seconds: u64,
    /// Number of files to sync concurrently; use the number of nodes that share the disk.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    writers: u16,
    /// Measure the round trip to this Weir or Redis port with PING. It needs no password, but must not use TLS.
    #[arg(long, value_name = "HOST:PORT")]
    peer: Option<String>,
    /// Print JSON.
    #[arg(long, conflicts_with = "toml")]
    json: bool,
    /// Print the `[disk]` and `[network]` sections of a cluster specification.
    #[arg(long)]
    toml: bool,
}

/// Why a value of `--seconds` is invalid.
#[derive(Debug, thiserror::Error)]
enum SecondsError {
    #[error(transparent)]
    Unit(weir_types::units::UnitError),
    #[error("must be between 1 second and 1 hour")]
    OutOfRange,
}

fn parse_seconds(text: &str) -> std::result::Result<u64, SecondsError> {
    match weir_types::units::parse_duration_in(text, Duration::from_secs(1)) {
        Ok(seconds @ 1..=3600) => Ok(seconds),
        Ok(_) => Err(SecondsError::OutOfRange),
        Err(error) => Err(SecondsError::Unit(error)),
    }
}

/// Times of one kind, milliseconds.
#[derive(Debug, Serialize)]
struct Times {
    samples: usize,
    min_ms: f64,
    p50_ms: f64,
    p90_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    max_ms: f64,
    mean_ms: f64,
}

impl Times {
    fn of(mut all: Vec<f64>) -> Self {
        all.sort_by(f64::total_cmp);
        let at = |part: f64| weir_metrics::percentile(&all, part);
        Self {
            samples: all.len(),
            min_ms: all.first().copied().unwrap_or_default(),
            p50_ms: at(0.5),
            p90_ms: at(0.9),
            p99_ms: at(0.99),
            p999_ms: at(0.999),
            max_ms: at(1.0),
            mean_ms: all.iter().sum::<f64>() / all.len().max(1) as f64,
        }
    }
}

#[derive(Debug, Serialize)]
struct Probed {
    fdatasync: Times,
    loopback: Times,
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<Times>,
}

/// Measures both latencies and prints them.
pub(crate) fn probe(wanted: &Args) -> ExitCode {
    let probed = match measure(wanted) {
        Ok(probed) => probed,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    if wanted.json {
        println!("{}", serde_json::to_string_pretty(&probed).unwrap_or_default());
    } else if wanted.toml {
        print!("{}", sections(&probed));
    } else {
        print!("{}", table(&probed));
    }
    if probed.fdatasync.samples < SAMPLES_MIN {
        eprintln!(
            "only {} syncs were measured; increase --seconds for reliable percentiles",
            probed.fdatasync.samples
        );
    }
    ExitCode::SUCCESS
}

/// The measurement that failed.
#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("{address}: {error}; --peer needs a plaintext Weir or Redis port")]
    Peer { address: String, error: std::io::Error },
    #[error("{}: {error}", .dir.display())]
    Disk { dir: PathBuf, error: std::io::Error },
    #[error("loopback: {0}")]
    Loopback(std::io::Error),
}

fn measure(wanted: &Args) -> std::result::Result<Probed, ProbeError> {
    let long = Duration::from_secs(wanted.seconds);
    let peer = wanted
        .peer
        .as_ref()
        .map(|peer| pings(peer, long).map_err(|error| ProbeError::Peer { address: peer.clone(), error }));
    let peer = peer.transpose()?.map(Times::of);
    let syncs = syncs(&wanted.dir, usize::from(wanted.writers), long)
        .map_err(|error| ProbeError::Disk { dir: wanted.dir.clone(), error })?;
    let loopback = round_trips(long).map_err(ProbeError::Loopback)?;
    Ok(Probed { fdatasync: Times::of(syncs), loopback: Times::of(loopback), peer })
}

fn table(probed: &Probed) -> String {
    let mut out = format!(
        "{:<12}{:>9}{:>10}{:>10}{:>10}{:>10}{:>10}{:>10}{:>10}\n",
        "ms", "samples", "min", "p50", "p90", "p99", "p99.9", "max", "mean"
    );
    for (name, times) in [("fdatasync", &probed.fdatasync), ("round trip", &probed.loopback)]
        .into_iter()
        .chain(probed.peer.as_ref().map(|times| ("to the peer", times)))
    {
        let Times { samples, min_ms, p50_ms, p90_ms, p99_ms, p999_ms, max_ms, mean_ms } = times;
        out.push_str(&format!(
            "{name:<12}{samples:>9}{min_ms:>10.3}{p50_ms:>10.3}{p90_ms:>10.3}{p99_ms:>10.3}{p999_ms:>10.3}\
             {max_ms:>10.3}{mean_ms:>10.3}\n"
        ));
    }
    out
}

/// What can stand in a report's file as it is.
fn sections(probed: &Probed) -> String {
    let disk = &probed.fdatasync;
    let (comment, round_trip) = match &probed.peer {
        Some(peer) => ("Measured to the peer.", peer),
        None => {
            ("Measured on loopback. Replace it with the round-trip time within your zones.", &probed.loopback)
        }
    };
    format!(
        "[network]\n# {comment}\nrtt-ms = {:.3}\n\n\
         [disk]\nmin-ms = {:.3}\np50-ms = {:.3}\np90-ms = {:.3}\np99-ms = {:.3}\np999-ms = {:.3}\nmax-ms = {:.3}\n",
        round_trip.p50_ms, disk.min_ms, disk.p50_ms, disk.p90_ms, disk.p99_ms, disk.p999_ms, disk.max_ms
    )
}

fn joined(thread: thread::JoinHandle<Result<Vec<f64>>>) -> Result<Vec<f64>> {
    thread.join().map_err(|_| Error::other("a thread panicked"))?
}

fn syncs(dir: &Path, writers: usize, long: Duration) -> Result<Vec<f64>> {
    let threads: Vec<_> = (0..writers)
        .map(|number| {
            let path = dir.join(format!(".weir-probe-{}-{number}", std::process::id()));
            thread::spawn(move || {
                let times = sync_times(&path, long);
                let _ = std::fs::remove_file(&path);
                times
            })
        })
        .collect();
    let mut all = Vec::new();
    for thread in threads {
        all.extend(joined(thread)?);
    }
    Ok(all)
}

fn sync_times(path: &Path, long: Duration) -> Result<Vec<f64>> {
    let file = std::fs::File::options().create(true).truncate(true).write(true).open(path)?;
    let zeros = vec![0; 1 << 20];
    for at in (0..FILE_BYTES).step_by(zeros.len()) {
        file.write_all_at(&zeros, at)?;
    }
    file.sync_all()?;
    let (began, mut times, mut at) = (Instant::now(), Vec::new(), 0);
    while began.elapsed() < long {
        let one = Instant::now();
        file.write_all_at(&[7; WRITE_BYTES], at)?;
        file.sync_data()?;
        times.push(one.elapsed().as_secs_f64() * 1e3);
        at = (at + WRITE_BYTES as u64) % FILE_BYTES;
    }
    Ok(times)
}

fn round_trips(long: Duration) -> Result<Vec<f64>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut here = TcpStream::connect(listener.local_addr()?)?;
    let (mut there, _) = listener.accept()?;
    here.set_nodelay(true)?;
    there.set_nodelay(true)?;
    let echo = thread::spawn(move || -> Result<Vec<f64>> {
        let mut buffer = [0; ROUND_TRIP_BYTES];
        while there.read_exact(&mut buffer).is_ok() && there.write_all(&buffer).is_ok() {}
        Ok(Vec::new())
    });
    let (began, mut times, mut buffer) = (Instant::now(), Vec::new(), [1; ROUND_TRIP_BYTES]);
    while began.elapsed() < long {
        let one = Instant::now();
        here.write_all(&buffer)?;
        here.read_exact(&mut buffer)?;
        times.push(one.elapsed().as_secs_f64() * 1e3);
    }
    drop(here);
    joined(echo)?;
    Ok(times)
}

/// Times `PING`. An error reply such as `NOAUTH` takes the same round trip.
fn pings(peer: &str, long: Duration) -> Result<Vec<f64>> {
    let mut stream = Err(Error::other("the name has no address"));
    for address in peer.to_socket_addrs()? {
        stream = stream.or_else(|_| TcpStream::connect_timeout(&address, PEER_TIMEOUT));
    }
    let stream = stream?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PEER_TIMEOUT))?;
    let mut replies = BufReader::new(&stream);
    let (began, mut times) = (Instant::now(), Vec::new());
    while began.elapsed() < long {
        let (one, mut reply) = (Instant::now(), Vec::new());
        (&stream).write_all(b"*1\r\n$4\r\nPING\r\n")?;
        replies.by_ref().take(REPLY_BYTES_MAX).read_until(b'\n', &mut reply)?;
        times.push(one.elapsed().as_secs_f64() * 1e3);
        if !matches!(reply[..], [b'+' | b'-', .., b'\n']) {
            return Err(Error::other("no valid reply to PING"));
        }
        thread::sleep(PING_PAUSE);
    }
    Ok(times)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::spec;

    #[test]
    fn what_was_probed_can_stand_in_a_file() {
        let times = |p50: f64| Times::of(vec![p50 / 2.0, p50, p50, p50 * 9.0]);
        let sections = sections(&Probed { fdatasync: times(0.9), loopback: times(0.05), peer: None });
        let text = format!(
            "[cluster]\nnodes = [{{ name = \"n1\", zone = \"a\" }}]\n{sections}\n[load]\nproducers = 1\nrate = 1\n\
             consumers = 0\n"
        );
        let spec = &spec::read(&text).unwrap()[0];
        assert_eq!(spec.links.between("a", "a").rtt_ms, 0.05);
        assert!((spec.sync.at(0.5) - 0.9).abs() < 1e-9);
    }

    #[test]
    fn a_peer_is_timed_only_if_it_speaks_resp() {
        let ping = |reply: &'static str| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap().to_string();
            thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                while stream.read_exact(&mut [0; 14]).is_ok() {
                    thread::sleep(Duration::from_millis(3));
                    let _ = stream.write_all(reply.as_bytes());
                }
            });
            pings(&address, Duration::from_millis(200))
        };
        for reply in ["+PONG\r\n", "-NOAUTH Authentication required.\r\n"] {
            assert!(Times::of(ping(reply).unwrap()).min_ms >= 3.0);
        }
        assert_eq!(ping("HTTP/1.1 400 Bad Request\r\n").unwrap_err().to_string(), "no valid reply to PING");
    }

    #[test]
    fn columns_line_up() {
        let times = || Times::of(vec![1.0, 2.0, 300.0]);
        let table = table(&Probed { fdatasync: times(), loopback: times(), peer: Some(times()) });
        let lengths: Vec<usize> = table.lines().map(str::len).collect();
        assert_eq!(lengths, [91; 4]);
    }
}
