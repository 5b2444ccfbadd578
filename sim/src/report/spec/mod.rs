//! The cluster specification: nodes, latencies, load, faults, events and variants, read from TOML.

mod confirm;
mod diagnostics;
mod file;
mod placement;
mod settings;
#[cfg(test)]
mod tests;
mod timeline;
mod topology;

use std::time::Duration;

use weir_config::Durability;

pub(crate) use self::diagnostics::SpecError;
pub(crate) use self::{
    confirm::Confirm,
    file::{ClientKind, FaultKind, Node, Port},
    placement::Standby,
    timeline::{Change, Event, Fault, Target},
};
use self::{
    diagnostics::Source,
    file::{File, Variant},
    topology::Links,
};
use crate::{cluster::SHARDS_MAX, world::quantiles::Quantiles};

/// Upper bound of the load's duration, and of a fault's.
const SECONDS_MAX: u64 = 600;
const RATE_MAX: f64 = 100_000.0;
const VARIANTS_MAX: usize = 32;
const VARIANT_NAME_CHARS_MAX: usize = 60;

/// One validated variant of a file. A file without `[[variant]]` has one, without a name.
#[derive(Debug, Clone)]
pub(crate) struct Spec {
    pub(crate) title: String,
    pub(crate) variant: Option<String>,
    pub(crate) runs: u64,
    pub(crate) lasts: Duration,
    /// The initial members, then the nodes that events add or the variant leaves out, then the standby's.
    pub(crate) nodes: Vec<Node>,
    pub(crate) initial_nodes: usize,
    pub(crate) standby: Option<Standby>,
    pub(crate) shards: u32,
    pub(crate) replicas: usize,
    pub(crate) durability: Durability,
    /// Node settings other than `shards` and `replicas`.
    pub(crate) settings: Vec<(String, String)>,
    pub(crate) links: Links,
    pub(crate) sync: Quantiles,
    pub(crate) producers: usize,
    /// Appends per second of all producers together.
    pub(crate) rate: f64,
    pub(crate) client: ClientKind,
    pub(crate) port: Port,
    pub(crate) confirm: Option<Confirm>,
    pub(crate) consumers: usize,
    /// A consumer's processing time per entry.
    pub(crate) work: Duration,
    pub(crate) lease: Duration,
    /// Of all clients except those of the client library.
    pub(crate) reply_timeout: Duration,
    pub(crate) streams: usize,
    pub(crate) entry_bytes: usize,
    pub(crate) wait_ms: Vec<u64>,
    pub(crate) writers_at_once: Vec<usize>,
    pub(crate) client_zones: Vec<String>,
    /// In order of time.
    pub(crate) faults: Vec<Fault>,
    /// In order of time.
    pub(crate) events: Vec<Event>,
}

impl Spec {
    /// The positions of the standby's nodes.
    pub(crate) fn standby_nodes(&self) -> std::ops::Range<usize> {
        self.nodes.len() - self.standby.as_ref().map_or(0, |standby| standby.nodes)..self.nodes.len()
    }
}

/// Parses a file and returns its variants, of which there is at least one.
pub(crate) fn read(text: &str) -> Result<Vec<Spec>, SpecError> {
    let source = Source(text);
    let file: File = toml::from_str(text).map_err(|error| source.parse_error(&error))?;
    if file.variants.is_empty() {
        return Ok(vec![check(&file, None, &source)?]);
    }
    let mut specs: Vec<Spec> = Vec::new();
    for variant in &file.variants {
        let name = variant.name.get_ref();
        let problem = if specs.len() == VARIANTS_MAX {
            format!("a file can have at most {VARIANTS_MAX} variants; split it")
        } else if name.trim().is_empty() || name.chars().count() > VARIANT_NAME_CHARS_MAX {
            format!("a variant's name must have 1 to {VARIANT_NAME_CHARS_MAX} characters")
        } else if specs.iter().any(|spec| spec.variant.as_ref() == Some(name)) {
            format!("duplicate variant name {name:?}; rename one of them")
        } else {
            let spec = check(&file, Some(variant), &source);
            specs.push(
                spec.map_err(|error| SpecError::InVariant { name: name.clone(), error: Box::new(error) })?,
            );
            continue;
        };
        return Err(source.error(&variant.name.span(), &problem));
    }
    Ok(specs)
}

fn check(file: &File, variant: Option<&Variant>, source: &Source<'_>) -> Result<Spec, SpecError> {
    let mut nodes = topology::nodes(file, source)?;
    let (initial_nodes, standby) = placement::arrange(&mut nodes, file, variant, source)?;
    if let (Some(_), Some(twice)) = (&file.cluster.shards, file.cluster.settings.get("shards")) {
        return Err(
            source.error(&twice.span(), "`shards` is set in both [cluster] and its settings; remove one")
        );
    }
    let mut settings = file.cluster.settings.clone();
    settings.extend(variant.iter().flat_map(|variant| variant.settings.clone()));
    let settings = settings::check(&settings, initial_nodes, source)?;
    let shards = settings.shards.or_else(|| file.cluster.shards.clone());
    let shards = match source.optional(&shards, "shards", 0, SHARDS_MAX)? {
        None | Some(0) => initial_nodes as u32,
        Some(shards) => shards,
    };
    let seconds = source.optional(&file.seconds, "seconds", 1, SECONDS_MAX)?.unwrap_or(20);
    let (faults, events) = timeline::Context { source, nodes: &nodes, shards, seconds }.timeline(file)?;

    let load = &file.load;
    let rate = *load.rate.get_ref();
    if !(rate > 0.0 && rate <= RATE_MAX) {
        let message = format!("rate = {rate}: must be above 0 and at most {RATE_MAX}");
        return Err(source.error(&load.rate.span(), &message));
    }
    let client = variant.and_then(|variant| variant.client).or(load.client).unwrap_or_default();
    let confirm = match variant.and_then(|variant| variant.confirm.as_ref()).or(load.confirm.as_ref()) {
        Some(text) => Confirm::parse(text, client, settings.replicas, source)?,
        None => None,
    };
    let mut client_zones = Vec::new();
    for zone in &load.zones {
        topology::nodes_in_zone(&nodes, zone.get_ref(), &zone.span(), source)?;
        if !client_zones.contains(zone.get_ref()) {
            client_zones.push(zone.get_ref().clone());
        }
    }
    if client_zones.is_empty() {
        client_zones = topology::zones(&nodes[..initial_nodes]);
    }
    let writers = load.writers_at_once.iter().map(|count| source.within(count, "writers-at-once", 1, 1024));
    let work_ms = source.optional(&load.work_ms, "work-ms", 0.0, 600_000.0)?.unwrap_or(5.0);
    let lease_ms = source.optional(&load.lease_ms, "lease-ms", 10, 3_600_000)?.unwrap_or(3000);
    let answer_ms = source.optional(&load.answer_ms, "answer-ms", 10, 60_000)?.unwrap_or(1000);
    Ok(Spec {
        title: file.title.clone().unwrap_or_else(|| "A Weir cluster under faults".to_owned()),
        variant: variant.map(|variant| variant.name.get_ref().clone()),
        runs: source.optional(&file.runs, "runs", 1, 10_000)?.unwrap_or(10),
        lasts: Duration::from_secs(seconds),
        initial_nodes,
        standby,
        shards,
        replicas: settings.replicas,
        durability: settings.durability,
        settings: settings.flags,
        links: Links::check(&file.network, &nodes, source)?,
        sync: topology::sync_times(&file.disk, source)?,
        producers: source.within(&load.producers, "producers", 1, 1000)?,
        rate,
        client,
        port: variant.and_then(|variant| variant.port).or(load.port).unwrap_or_default(),
        confirm,
        consumers: source.within(&load.consumers, "consumers", 0, 1000)?,
        work: Duration::from_secs_f64(work_ms.abs() / 1000.0),
        lease: Duration::from_millis(lease_ms),
        reply_timeout: Duration::from_millis(answer_ms),
        streams: source.optional(&load.streams, "streams", 1, 1000)?.unwrap_or(12),
        entry_bytes: source.optional(&load.entry_bytes, "entry-bytes", 1, 1 << 20)?.unwrap_or(200),
        wait_ms: load.wait_ms.clone(),
        writers_at_once: writers.collect::<Result<_, _>>()?,
        client_zones,
        faults,
        events,
        nodes,
    })
}
