//! A model that predicts the throughput of appends.
//!
//! Clients whose replies come from one log entry send their next commands together. A round of `n` clients with `p`
//! commands each therefore takes `wait + n * (message + p * command)`. Here `wait` is the latency of every write (two
//! disks and the network between them), and `message` and `command` are the CPU time per client and per command. Three
//! measured loads determine these parameters, and the other loads are predicted.

use anyhow::Result;

use crate::compare::measured;
use crate::load::{Load, work::Work};
use crate::plan::Plan;
use crate::report::{Report, Table, median, verdict::Verdict};
use crate::servers::{Server, peers::Programs, weir};

const fn load(connections: usize, pipeline: usize) -> Load {
    Load { connections, pipeline }
}

/// The model is made from these.
const KNOWN: [Load; 3] = [load(1, 1), load(200, 1), load(50, 16)];
const PREDICTED: [Load; 5] = [load(10, 1), load(50, 1), load(100, 1), load(50, 4), load(200, 4)];
/// How far a prediction may be off.
const OFF_MAX: f64 = 0.2;

/// Seconds.
#[derive(Debug, PartialEq)]
struct Model {
    wait: f64,
    message: f64,
    command: f64,
}

impl Model {
    /// From the rates under [`KNOWN`].
    fn of(rates: [f64; 3]) -> Model {
        let [alone, many, pipelined] = [0, 1, 2].map(|n| commands(KNOWN[n]) / rates[n]);
        let both = (many - alone) / (KNOWN[1].connections - 1) as f64;
        let wait = alone - both;
        let each = (pipelined - wait) / KNOWN[2].connections as f64;
        let command = (each - both) / (KNOWN[2].pipeline - 1) as f64;
        Model { wait, message: both - command, command }
    }

    /// Commands a second.
    fn rate(&self, load: Load) -> f64 {
        let client = self.message + load.pipeline as f64 * self.command;
        commands(load) / (self.wait + load.connections as f64 * client)
    }
}

fn commands(load: Load) -> f64 {
    (load.connections * load.pipeline) as f64
}

/// Measures appends under all these loads in turn, and how well three of them tell the others.
pub(crate) async fn measure(plan: &Plan, programs: &Programs, report: &mut Report) -> Result<()> {
    let loads: Vec<Load> = KNOWN.into_iter().chain(PREDICTED).collect();
    // The model describes the batches of one log.
    let kind = weir::one_shard_by_default(plan);
    let mut server = Server::start(kind, plan, programs).await?;
    let mut rates = vec![Vec::new(); loads.len()];
    for round in 0..plan.rounds {
        eprintln!("  {} loads for the cost model, round {} of {}", loads.len(), round + 1, plan.rounds);
        for (load, rates) in loads.iter().zip(&mut rates) {
            rates.push(measured(&mut server, plan, Work::Append, *load).await?.per_second());
        }
    }
    let rates: Vec<f64> = rates.into_iter().map(median).collect();
    let model = Model::of([rates[0], rates[1], rates[2]]);
    report.figure("an append waits for", model.wait * 1e3, "ms", "two disks and the way between them");
    report.figure(
        "the processors take for a message",
        model.message * 1e6,
        "us",
        "all three nodes and the client",
    );
    report.figure("and for each append in it", model.command * 1e6, "us", "all three nodes and the client");
    let mut rows = Vec::new();
    let mut off = Vec::new();
    for (load, measured) in loads.iter().zip(rates).skip(KNOWN.len()) {
        let predicted = model.rate(*load);
        off.push((predicted / measured - 1.0).abs());
        rows.push((load.name(), vec![predicted, measured, predicted / measured]));
    }
    let worst = off.into_iter().fold(0.0, f64::max);
    report.verdicts.push(Verdict::at_most(
        "appends a second, as predicted",
        "error",
        "",
        vec![worst],
        OFF_MAX,
    ));
    report.tables.push(Table {
        title: "appends a second".to_owned(),
        columns: ["predicted", "measured", "predicted over measured"].map(str::to_owned).into(),
        rows,
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_rates_give_the_model_back() {
        let model = Model { wait: 500e-6, message: 12e-6, command: 5e-6 };
        let found = Model::of(KNOWN.map(|load| model.rate(load)));
        for (found, wanted) in
            [(found.wait, model.wait), (found.message, model.message), (found.command, model.command)]
        {
            assert!((found / wanted - 1.0).abs() < 1e-9, "{found} for {wanted}");
        }
    }
}
