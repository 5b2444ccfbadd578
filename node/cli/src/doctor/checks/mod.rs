//! The checks: pure functions from facts to a finding. `docs/pitfalls.md` documents each code and its thresholds.

mod cluster;
mod commands;
mod configuration;
mod fields;
mod flow;
mod group;
mod health;
mod jobs;
mod lifetimes;
mod status;
mod stream;
mod text;
mod timers;
mod traffic;
mod units;

pub(super) use cluster::KEYSPACE_CODES;
pub(super) use configuration::CHECKS as CONFIGURATION;

use super::facts::{Cluster, Context, Group, Node, Stream};
use super::gap::{Fact, Gap};
use super::report::{Case, Report, Subject};
use weir_admin::StreamRow;

/// `Ok(None)` if all is well, and `Err` if a fact is missing.
type Verdict = Fact<Option<Case>>;

pub(super) struct Check<T> {
    pub(super) code: &'static str,
    summary: &'static str,
    pub(super) run: fn(&T, &Context) -> Verdict,
}

const fn check<T>(code: &'static str, summary: &'static str, run: fn(&T, &Context) -> Verdict) -> Check<T> {
    Check { code, summary, run }
}

const NODE_CHECKS: [&[Check<Node>]; 3] = [configuration::CHECKS, health::CHECKS, commands::CHECKS];
const STREAM_CHECKS: [&[Check<Stream>]; 5] =
    [stream::CHECKS, jobs::STREAM_CHECKS, lifetimes::STREAM_CHECKS, timers::CHECKS, units::STREAM_CHECKS];
const GROUP_CHECKS: [&[Check<Group>]; 6] = [
    group::CHECKS,
    jobs::GROUP_CHECKS,
    lifetimes::GROUP_CHECKS,
    flow::CHECKS,
    fields::CHECKS,
    units::GROUP_CHECKS,
];

fn codes_of<T>(checks: &'static [Check<T>]) -> impl Iterator<Item = &'static str> {
    checks.iter().map(|check| check.code)
}

fn node_codes() -> impl Iterator<Item = &'static str> {
    NODE_CHECKS.into_iter().flat_map(codes_of)
}

fn group_codes() -> impl Iterator<Item = &'static str> {
    GROUP_CHECKS.into_iter().flat_map(codes_of)
}

pub(super) fn stream_codes() -> impl Iterator<Item = &'static str> {
    STREAM_CHECKS.into_iter().flat_map(codes_of).chain(group_codes())
}

pub(super) fn codes() -> Vec<&'static str> {
    status::codes().chain(codes_of(cluster::CHECKS)).chain(node_codes()).chain(stream_codes()).collect()
}

/// Checks the cluster and its nodes.
pub(super) fn cluster(facts: &Cluster, context: &Context, report: &mut Report) {
    match &facts.status {
        Ok(status) => status.warnings.iter().for_each(|warning| status::add(warning, report)),
        Err(why) => {
            report.skip(status::codes(), &Subject::default().to_string(), why);
            report.skip(node_codes(), "the other nodes", why);
        }
    }
    for node in &facts.nodes {
        let subject = Subject { node: Some(node.name.clone()), ..Subject::default() };
        NODE_CHECKS.iter().for_each(|checks| run(checks, node, &subject, context, report));
    }
    run(cluster::CHECKS, facts, &Subject::default(), context, report);
}

/// Checks a stream and its groups.
pub(super) fn stream(facts: &Stream, groups: &[Group], context: &Context, report: &mut Report) {
    let subject =
        Subject { db: Some(facts.row.db), stream: Some(facts.row.key.clone()), ..Subject::default() };
    STREAM_CHECKS.iter().for_each(|checks| run(checks, facts, &subject, context, report));
    if holds_topic_leases(&facts.row) {
        return;
    }
    for group in groups {
        let subject = Subject { group: Some(group.row.name.clone()), ..subject.clone() };
        GROUP_CHECKS.iter().for_each(|checks| run(checks, group, &subject, context, report));
    }
    if facts.row.group_count > groups.len() as u64 {
        let why = Gap::new("only the groups with the largest backlog are inspected");
        report.skip(group_codes(), &subject.to_string(), &why);
    }
}

/// A topic of the Rust client has one entry per partition in `{name}:owners`, numbered from 1. They are leases, which stay
/// pending and are delivered again with every heartbeat.
fn holds_topic_leases(row: &StreamRow) -> bool {
    row.key.0.starts_with(b"{")
        && row.key.0.ends_with(b"}:owners")
        && row.last_id == format!("{}-0", row.length)
}

fn run<T>(checks: &[Check<T>], facts: &T, subject: &Subject, context: &Context, report: &mut Report) {
    for check in checks {
        match (check.run)(facts, context) {
            Ok(None) => {}
            Ok(Some(case)) => {
                report.add(check.code, check.summary, Case { subject: subject.clone(), ..case })
            }
            Err(why) => report.skip([check.code], &subject.to_string(), &why),
        }
    }
}
