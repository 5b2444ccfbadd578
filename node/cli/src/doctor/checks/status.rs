//! The warnings of `weir status`, as findings.

use crate::doctor::report::Severity::{self, Critical, Note, Warning};
use crate::doctor::report::{Case, Report};

const KNOWN: [(&str, Severity, &str); 38] = [
    ("no-quorum", Critical, "A Raft group has lost its majority"),
    ("no-leader", Critical, "A Raft group has no leader"),
    ("checksum-mismatch", Critical, "Replicas hold different data"),
    ("data-lost", Critical, "A running node has lost its files"),
    ("disk-full", Critical, "A node refuses writes for lack of disk space"),
    ("out-of-memory", Critical, "A node refuses writes for lack of memory"),
    ("commits-refused", Critical, "A full node refuses the commits of jobs"),
    ("no-peer-credential", Critical, "Any machine can join the cluster"),
    ("standby-replaced", Critical, "The other cluster has taken over by force"),
    ("standby-ahead", Critical, "The primary has lost writes that its standby has"),
    ("standby-switchover", Critical, "A switchover is unfinished"),
    ("node-down", Warning, "A node does not reply"),
    ("one-way-link", Warning, "A node cannot call its peers, or cannot be called"),
    ("broken-link", Warning, "Two nodes cannot reach each other"),
    ("slow-node", Warning, "A node is much slower than its peers"),
    ("unstable-node", Warning, "A node has failed as a leader"),
    ("stale-map", Warning, "The reporting node has missed a membership change"),
    ("damaged-blocks", Warning, "A node has a damaged block file"),
    ("replica-behind", Warning, "A replica has not caught up"),
    ("missing-replicas", Warning, "A shard has fewer replicas than it should"),
    ("repair-blocked", Warning, "The replicas of a dead node cannot be rebuilt"),
    ("single-replica", Warning, "The data is not replicated"),
    ("zones", Warning, "The loss of one zone would stop a shard"),
    ("low-headroom", Warning, "A node has no room to take over from another"),
    ("waiting-fan-outs", Warning, "Jobs that submit other jobs wait for memory"),
    ("ids-refused", Warning, "A stream has refused new jobs, timers or idempotent appends"),
    ("cluster-time-offset", Warning, "Cluster time differs from the clocks"),
    ("not-finalized", Warning, "An upgrade is unfinished"),
    ("archive-failing", Warning, "The archive cannot be written"),
    ("archive-behind", Warning, "The archive is behind"),
    ("standby-joining", Warning, "The cluster is read-only, but not yet a standby"),
    ("standby-missing", Warning, "The primary has no standby"),
    ("standby-failing", Warning, "Standby replication has an error"),
    ("standby-behind", Warning, "The standby is behind"),
    ("standby-mismatch", Warning, "The two clusters of the pair differ in clocks or settings"),
    ("idle-node", Note, "A node holds no replicas"),
    ("drained-node", Note, "A node is drained"),
    ("empty-shard", Note, "A shard has no slots"),
];

pub(super) fn codes() -> impl Iterator<Item = &'static str> {
    KNOWN.iter().map(|(code, ..)| *code)
}

pub(super) fn add(warning: &weir_admin::Warning, report: &mut Report) {
    let (code, message) = (warning.code.as_str(), warning.message.as_str());
    let known = KNOWN.iter().find(|(known, ..)| *known == code);
    let (evidence, remedy) = match code {
        "archive-failing" => {
            (message, "repair the destination or its credentials, then run `weir backup status`")
        }
        "checksum-mismatch" => {
            (message, "run `weir verify`, and follow \"Checksum alarm\" in docs/failures.md")
        }
        "standby-ahead" => (message, "follow \"The primary has lost writes\" in docs/standby.md"),
        // The other known messages end with the next step.
        _ => known.and_then(|_| message.rsplit_once(": ")).unwrap_or((message, "see `weir status`")),
    };
    let (_, severity, summary) = known.copied().unwrap_or(("", Warning, "A warning of a newer release"));
    report.add(code, summary, Case::new(severity, evidence, remedy));
}
