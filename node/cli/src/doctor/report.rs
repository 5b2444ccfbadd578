//! The result of `weir doctor`, which `--json` prints. Later releases may add fields and codes.

use super::gap::Gap;
use crate::terminal::key_name;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;
use weir_admin::Name;

/// The most cases that a finding lists, and the most subjects that a gap lists.
const LISTED_MAX: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    /// May well be intended.
    Note,
    /// Will cause harm after a fault, or as the data grows.
    Warning,
    /// Causes harm now.
    Critical,
}

#[derive(Serialize)]
pub(super) struct Report {
    /// Whether the exit status is 0.
    ok: bool,
    /// The most severe first.
    pub(super) findings: Vec<Finding>,
    /// The checks that ran on everything they apply to.
    pub(super) checked: BTreeSet<&'static str>,
    pub(super) not_checked: Vec<NotChecked>,
    pub(super) ignored: BTreeSet<String>,
    /// The number of streams that the user may read.
    pub(super) streams: u64,
    pub(super) streams_inspected: u64,
}

/// All cases of one code.
#[derive(Serialize)]
pub(super) struct Finding {
    pub(super) code: String,
    /// That of the worst case.
    pub(super) severity: Severity,
    pub(super) summary: &'static str,
    /// Includes the cases that are not listed.
    pub(super) count: usize,
    pub(super) cases: Vec<Case>,
}

#[derive(Debug, Serialize)]
pub(super) struct Case {
    #[serde(flatten)]
    pub(super) subject: Subject,
    pub(super) severity: Severity,
    pub(super) evidence: String,
    pub(super) remedy: String,
}

impl Case {
    /// The subject is the cluster, until the report is given another.
    pub(super) fn new(severity: Severity, evidence: impl Into<String>, remedy: impl Into<String>) -> Case {
        Case { subject: Subject::default(), severity, evidence: evidence.into(), remedy: remedy.into() }
    }
}

/// A node, a stream or a group. The default is the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Subject {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) db: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stream: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<Name>,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(stream) = &self.stream else {
            return f.write_str(self.node.as_deref().unwrap_or("the cluster"));
        };
        write!(f, "stream {}", key_name(&stream.0))?;
        if let Some(db @ 1..) = self.db {
            write!(f, " in database {db}")?;
        }
        self.group.as_ref().map_or(Ok(()), |group| write!(f, ", group {}", key_name(&group.0)))
    }
}

/// The checks that one cause prevented, on at least one of the subjects each.
#[derive(Serialize)]
pub(super) struct NotChecked {
    pub(super) reason: String,
    pub(super) codes: BTreeSet<&'static str>,
    pub(super) subjects: Vec<String>,
}

impl Report {
    pub(super) fn new(codes: Vec<&'static str>, ignored: impl Iterator<Item = String>) -> Report {
        let ignored: BTreeSet<String> = ignored.collect();
        let checked = codes.into_iter().filter(|code| !ignored.contains(*code)).collect();
        let (findings, not_checked) = (Vec::new(), Vec::new());
        Report { ok: false, findings, checked, not_checked, ignored, streams: 0, streams_inspected: 0 }
    }

    pub(super) fn add(&mut self, code: &str, summary: &'static str, case: Case) {
        // `out-of-memory` is the worst case of `memory-full`, which released programs may already ignore.
        if self.ignored.contains(code) || code == "out-of-memory" && self.ignored.contains("memory-full") {
            return;
        }
        let Some(finding) = self.findings.iter_mut().find(|finding| finding.code == code) else {
            let (code, severity) = (code.to_owned(), case.severity);
            return self.findings.push(Finding { code, severity, summary, count: 1, cases: vec![case] });
        };
        finding.count += 1;
        finding.severity = finding.severity.max(case.severity);
        let at = finding.cases.partition_point(|listed| listed.severity >= case.severity);
        finding.cases.insert(at, case);
        finding.cases.truncate(LISTED_MAX);
    }

    pub(super) fn skip(&mut self, codes: impl IntoIterator<Item = &'static str>, subject: &str, why: &Gap) {
        let codes: BTreeSet<_> = codes.into_iter().filter(|code| !self.ignored.contains(*code)).collect();
        if codes.is_empty() {
            return;
        }
        self.checked.retain(|code| !codes.contains(code));
        let Some(gap) = self.not_checked.iter_mut().find(|gap| gap.reason == why.reason) else {
            let subjects = vec![subject.to_owned()];
            return self.not_checked.push(NotChecked { reason: why.reason.clone(), codes, subjects });
        };
        gap.codes.extend(codes);
        if gap.subjects.len() < LISTED_MAX && !gap.subjects.iter().any(|known| known == subject) {
            gap.subjects.push(subject.to_owned());
        }
    }

    pub(super) fn finish(&mut self, ok: bool) {
        self.ok = ok;
        self.findings.sort_by_key(|finding| Reverse(finding.severity));
    }
}
