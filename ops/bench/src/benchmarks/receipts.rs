//! The servers' CPU time per job with a guard and with receipts, each compared with the same work without.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use clap::ValueEnum;
use weir_harness::connection::show;
use weir_resp::Value;

use super::queue::client::{Batch, Client};
use super::queue::nodes::{DAY, Nodes, SETTLE};
use super::queue::rounds::{Comparison, Consumer, Limits, Round};
use crate::driver::{Setup, positive, run_parts};
use crate::load::Load;
use crate::report::{figures::Figures, verdict::Bound};
use crate::system::monitor::Monitor;

const EXAMPLES: &str = "Examples:
  weir-bench receipts --json receipts.json
  weir-bench receipts --only guard --entries 1000 --loads 1x1 --jobs 2000
  weir-bench receipts --entries 1000,20000 --jobs 500 --rounds 3

A transaction appends its output to the stream that it reads, so that --entries applies to both.";

const GUARD_CPU_RATIO_MAX: f64 = 1.3;
const OUTPUT: &[u8] = &[b'x'; 100];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// XTAKE and one transaction per job (XSETTLE, XADD, HINCRBY), with and without GUARD.
    Guard,
    /// XTAKE + XSETTLE, compared with XREADGROUP + XACK under the same policy.
    Take,
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Receipts {
    /// Parts to run, comma-separated.
    #[arg(long, value_enum, value_name = "PART", value_delimiter = ',', default_value = "guard,take")]
    only: Vec<Part>,
    /// Lengths of the stream before a round's jobs are appended, comma-separated. `take` uses only the first.
    #[arg(long, value_delimiter = ',', default_value = "1000,10000000", value_parser = positive())]
    entries: Vec<usize>,
    /// Loads as CONNECTIONSxCOUNT, comma-separated.
    #[arg(long, value_delimiter = ',', default_value = "50x1,10x50", value_parser = Load::parse)]
    loads: Vec<Load>,
    /// Jobs per round.
    #[arg(long, default_value_t = 20_000, value_parser = positive())]
    jobs: usize,
    /// Pairs of rounds per length and load.
    #[arg(long, default_value_t = 11, value_parser = positive())]
    rounds: usize,
    #[command(flatten)]
    setup: Setup,
}

/// How a worker reads and finishes its jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Guarded,
    Unguarded,
    Settle,
    Ack,
}

impl Method {
    /// Also the name of its group, which lasts for all rounds so that settled receipts accumulate as in production.
    fn name(self) -> &'static str {
        match self {
            Method::Guarded => "guarded",
            Method::Unguarded => "unguarded",
            Method::Settle => "XSETTLE",
            Method::Ack => "XACK",
        }
    }

    fn has_transactions(self) -> bool {
        matches!(self, Method::Guarded | Method::Unguarded)
    }
}

impl Receipts {
    pub(crate) async fn run(&self) -> Result<()> {
        let title = format!("{} pairs of rounds of {} jobs, one stream", self.rounds, self.jobs);
        let measure = async |dir: &Path, figures: &mut Figures, errors: &mut Vec<String>| {
            run_parts(&self.only, errors, async |part| {
                let lengths = if part == Part::Take { &self.entries[..1] } else { &self.entries[..] };
                for &entries in lengths {
                    self.compare(part, entries, dir, figures).await?;
                }
                Ok(())
            })
            .await;
        };
        self.setup.run(&title, measure).await
    }

    async fn compare(&self, part: Part, entries: usize, dir: &Path, figures: &mut Figures) -> Result<()> {
        let (methods, cpu) = match part {
            Part::Guard => ([Method::Guarded, Method::Unguarded], Bound::AtMost(GUARD_CPU_RATIO_MAX)),
            Part::Take => ([Method::Settle, Method::Ack], Bound::None),
        };
        let data = tempfile::tempdir_in(dir)?;
        let nodes = Nodes::start(&self.setup, 1, data.path()).await?;
        let (key, names) = (&nodes.keys[0], methods.map(Method::name));
        let (mut client, monitor) = (nodes.open(key).await?, Monitor::start(nodes.pids.clone()));
        monitor.begin(format!("appending {entries} entries"));
        client.load(entries, &monitor, |_| (format!("XADD {key} *"), None)).await?;
        for group in names {
            client.call(&format!("XGROUP CREATE {key} {group} $")).await?;
            client.call(&format!("XGROUP POLICY {key} {group} ACKWAIT 60s")).await?;
        }
        tokio::time::sleep(SETTLE).await;
        monitor.begin("running the rounds".into());
        let part = &format!("{entries} entries");
        let comparison =
            Comparison { part, names: &names, throughput: Bound::None, cpu, rounds: self.rounds };
        for &load in &self.loads {
            let round =
                async |system: usize| self.round(&nodes, &monitor, methods[system], load, entries).await;
            comparison.run(load, figures, round).await?;
        }
        Ok(())
    }

    /// Appends the jobs, measures their processing, checks its effects, and trims the stream to `entries` again.
    async fn round(
        &self,
        nodes: &Nodes,
        monitor: &Monitor,
        method: Method,
        load: Load,
        entries: usize,
    ) -> Result<Round> {
        let (key, group) = (&nodes.keys[0], method.name());
        let mut client = nodes.open(key).await?;
        client.call(&format!("XGROUP SETID {key} {group} $")).await?;
        client.load(self.jobs, monitor, |_| (format!("XADD {key} *"), None)).await?;
        let clients = nodes.connect(load.connections).await?.into_iter().enumerate();
        let mut workers = Vec::from_iter(clients.map(|(number, client)| Worker {
            client,
            number,
            method,
            receipts: Vec::new(),
            batch: Batch::default(),
        }));
        let limits = Limits { load, duration: DAY, streams: 1, length: self.jobs };
        let round = Round::run(&mut workers, limits, &nodes.pids).await?;
        let outputs = if method.has_transactions() { self.jobs } else { 0 };
        client.check(&format!("XPENDING {key} {group}"), 0).await?;
        client.check(&format!("HINCRBY {{{key}}}:totals n {}", -(outputs as i64)), 0).await?;
        client.check(&format!("XTRIM {key} MAXLEN {entries}"), self.jobs + outputs).await?;
        Ok(round)
    }
}

struct Worker {
    client: Client,
    number: usize,
    method: Method,
    /// The jobs in flight from XTAKE.
    receipts: Vec<Bytes>,
    /// The jobs in flight from XREADGROUP.
    batch: Batch,
}

impl Worker {
    /// Queues the commands that finish the jobs from XTAKE, and returns their number.
    fn queue_results(&mut self) -> usize {
        let Worker { client, method, receipts, .. } = self;
        let (key, group, count) = (&client.key, method.name(), receipts.len());
        if count == 0 {
            return 0;
        }
        if !method.has_transactions() {
            let settle = format!("XSETTLE {key} {group} DONE RECEIPTS {count}");
            client.queue(&settle, receipts.iter().map(|receipt| &receipt[..]));
            return 1;
        }
        let action = if *method == Method::Guarded { "GUARD DONE" } else { "DONE" };
        let settle = format!("XSETTLE {key} {group} {action} RECEIPTS 1");
        let (add, increment) = (format!("XADD {key} * f"), format!("HINCRBY {{{key}}}:totals n 1"));
        for receipt in receipts {
            client.queue("MULTI", []);
            client.queue(&settle, [&receipt[..]]);
            client.queue(&add, [OUTPUT]);
            client.queue(&increment, []);
            client.queue("EXEC", []);
        }
        5 * count
    }
}

impl Consumer for Worker {
    async fn exchange(&mut self, count: usize) -> Result<()> {
        let (key, group, number) = (&self.client.key, self.method.name(), self.number);
        if self.method == Method::Ack {
            let read = format!("XREADGROUP GROUP {group} c{number} COUNT {count} STREAMS {key} >");
            let ack = format!("XACK {key} {group}");
            self.client.exchange(&ack, (count > 0).then_some(&read), &mut self.batch).await?;
            ensure!(self.batch.len() == count, "{read} returned {} entries", self.batch.len());
            return Ok(());
        }
        let take = format!("XTAKE {key} {group} c{number} COUNT {count}");
        let replies = self.queue_results();
        if count > 0 {
            self.client.queue(&take, []);
        }
        self.client.flush().await?;
        for _ in 0..replies {
            self.client.receive().await?;
        }
        self.receipts = if count > 0 { receipts_of(&self.client.receive().await?)? } else { Vec::new() };
        ensure!(self.receipts.len() == count, "{take} returned {} jobs", self.receipts.len());
        Ok(())
    }
}

/// The receipts in a RESP2 reply of XTAKE.
fn receipts_of(reply: &Value) -> Result<Vec<Bytes>> {
    let Value::Array(jobs) = reply else { bail!("XTAKE replied {}", show(reply)) };
    let receipt = |job: &Value| {
        let Value::Array(items) = job else { return None };
        items.chunks(2).find_map(|pair| match pair {
            [Value::Bulk(name), Value::Bulk(receipt)] if name == "receipt" => Some(receipt.clone()),
            _ => None,
        })
    };
    jobs.iter().map(|job| receipt(job).with_context(|| format!("no receipt in {}", show(job)))).collect()
}
