//! The sentences of a report, as plain text.

use super::{Results, counted};
use crate::report::{
    spec::{Port, Spec},
    statistics::Figures,
};

/// The cluster, the load and the runs.
pub(super) fn about(results: &Results<'_>) -> String {
    let (spec, figures) = &results[0];
    let cluster = match results.len() {
        1 => configuration(spec),
        variants => format!("{variants} variants on the same seeds"),
    };
    format!(
        "{}, {cluster}; {} appends/s from {}, {}; {} of {} s",
        counted(
            if results.len() > 1 && spec.events.is_empty() { spec.nodes.len() } else { spec.initial_nodes },
            "node"
        ),
        spec.rate,
        counted(spec.producers, "producer"),
        counted(spec.consumers, "consumer"),
        counted(figures.runs, "run"),
        spec.lasts.as_secs()
    )
}

pub(super) fn configuration(spec: &Spec) -> String {
    let (shards, replicas) = (counted(spec.shards as usize, "shard"), counted(spec.replicas, "replica"));
    let confirm =
        spec.confirm.map(|confirm| format!(", {}", confirm.command().join(" "))).unwrap_or_default();
    let standby =
        spec.standby.as_ref().map(|standby| format!(", a standby of {}", counted(standby.nodes, "node")));
    let port = if spec.port == Port::Plain { ", plain port" } else { "" };
    format!(
        "{shards} of {replicas}, durability {}{port}{confirm}{}",
        spec.durability.name(),
        standby.unwrap_or_default()
    )
}

/// The meaning of the numbered gap columns.
pub(super) fn fault_legend(spec: &Spec) -> Vec<String> {
    let faults = spec.faults.iter().zip(1..);
    faults
        .map(|(fault, number)| format!("gap {number}: at {} s, {}", fault.at.as_secs_f64(), fault.name))
        .collect()
}

/// Results that the tables alone would not explain.
pub(super) fn warnings(results: &Results<'_>) -> Vec<String> {
    let of_variant = |(spec, figures): &(&Spec, Figures)| {
        let variant = spec.variant.as_ref().filter(|_| results.len() > 1);
        let prefix = variant.map(|name| format!("{name}: ")).unwrap_or_default();
        variant_warnings(spec, figures).into_iter().map(move |warning| format!("{prefix}{warning}"))
    };
    let spec = results[0].0;
    let unlisted = spec.links.unlisted(&spec.nodes).map(|(a, b)| {
        let rtt_ms = spec.links.between(a, b).rtt_ms;
        format!(
            "`between` does not list the zones {a} and {b}, so they are {rtt_ms} ms apart, as within a zone."
        )
    });
    unlisted.into_iter().chain(results.iter().flat_map(of_variant)).collect()
}

fn variant_warnings(spec: &Spec, figures: &Figures) -> Vec<String> {
    let (writes, mut warnings) = (&figures.writes, Vec::new());
    let in_runs = |count: usize| format!("in {count} of {}", counted(figures.runs, "run"));
    if figures.promotions > 0 && figures.violations.is_empty() {
        warnings.push(format!(
            "The standby was promoted by force {}, which lost {} from after the moment that it reported.",
            in_runs(figures.promotions),
            counted(writes.lost as usize, "acknowledged append"),
        ));
    } else if writes.lost > 0 && figures.violations.is_empty() {
        warnings.push(format!(
            "{} lost {}; durability {} allows this when a majority loses power.",
            counted(writes.lost as usize, "acknowledged append"),
            in_runs(figures.runs_with_loss),
            spec.durability.name()
        ));
    }
    if figures.longest_gaps.unrecovered > 0 {
        let runs = in_runs(figures.longest_gaps.unrecovered);
        warnings.push(format!("A shard never accepted writes again {runs}; times with > are lower bounds."));
    }
    if writes.unverified > 0 {
        let count = writes.unverified;
        warnings.push(format!("{count} appends could not be read back, so more may be lost than shown."));
    }
    if !figures.rejections.is_empty() {
        let codes: Vec<_> =
            figures.rejections.iter().map(|(code, count)| format!("{count} {code}")).collect();
        warnings.push(format!("Rejected appends: {}.", codes.join(", ")));
    }
    for fault in figures.gaps.iter().filter(|fault| fault.skipped > 0) {
        let (name, runs) = (&fault.affected.name, in_runs(fault.skipped));
        warnings.push(format!("\"{name}\" was skipped {runs}, because the shard had no leader."));
    }
    for event in &figures.events {
        if let Some(blocker) = &event.blocker {
            warnings.push(format!(
                "\"{}\" did not finish {}: {blocker}",
                event.name,
                in_runs(event.unfinished)
            ));
        }
    }
    warnings
}

pub(super) fn disk(figures: &Figures) -> String {
    format!(
        "A sync takes {:.2} ms on average. The busiest disk ran {:.0} syncs/s at {:.0} % utilization.",
        figures.sync_mean_ms,
        figures.syncs_per_second,
        100.0 * figures.disk_busy
    )
}

/// What a reader must know to interpret the figures.
pub(super) fn method(results: &Results<'_>) -> Vec<String> {
    let timeout = results[0].0.reply_timeout.as_millis();
    let mut lines = vec![
        format!("A gap is a time in which a shard acknowledged no write; its writers time out after {timeout} ms."),
        "Counts are sums over all runs. An append is lost if it is missing when all streams are read at the end."
            .to_owned(),
    ];
    if results.iter().any(|(spec, _)| spec.confirm.is_some()) {
        lines.push(
            "An append is unconfirmed, not acknowledged, if its WAIT or WAITAOF fell short.".to_owned(),
        );
    }
    lines.push("All times are simulated, in whole milliseconds. CPU time is not modelled.".to_owned());
    lines
}
