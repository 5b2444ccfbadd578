//! The report as text.

use super::report::{Finding, NotChecked, Report, Severity, Subject};
use crate::terminal::printable;
use console::style;
use indicatif::HumanCount;

/// The most cases of a finding, and subjects of a gap, that the text names.
const SHOWN_MAX: usize = 5;
/// Lists of codes are wrapped at this column.
const WIDTH: usize = 100;

pub(super) fn page(report: &Report) -> String {
    let mut parts: Vec<String> = report.findings.iter().map(finding).collect();
    parts.extend(report.not_checked.iter().map(not_checked));
    if !report.checked.is_empty() {
        parts.push(format!("{}\n{}", style("Checked").bold(), wrap(report.checked.iter().copied())));
    }
    if !report.ignored.is_empty() {
        parts.push(format!(
            "{}\n{}",
            style("Ignored").bold(),
            wrap(report.ignored.iter().map(String::as_str))
        ));
    }
    parts.push(summary(report));
    parts.join("\n\n")
}

fn finding(finding: &Finding) -> String {
    let label = match finding.severity {
        Severity::Critical => style("CRITICAL").red(),
        Severity::Warning => style("WARNING").yellow(),
        Severity::Note => style("NOTE").cyan(),
    };
    let code = printable(finding.code.as_bytes());
    let mut text = format!("{} {}: {}", label.bold(), style(code).bold(), finding.summary);
    let mut line = |line: String| text.extend(["\n  ", &printable(line.as_bytes())]);
    let same_on_nodes = finding
        .cases
        .chunk_by(|a, b| a.subject.node.is_some() && (&a.evidence, &a.remedy) == (&b.evidence, &b.remedy));
    let shown: Vec<_> = same_on_nodes.take(SHOWN_MAX).collect();
    for (at, cases) in shown.iter().enumerate() {
        let case = &cases[0];
        let subjects: Vec<_> = cases.iter().map(|case| case.subject.to_string()).collect();
        match case.subject == Subject::default() {
            true => line(case.evidence.clone()),
            false => line(format!("{}: {}", subjects.join(", "), case.evidence)),
        }
        if case.subject.stream.is_none() && shown.get(at + 1).is_none_or(|next| next[0].remedy != case.remedy)
        {
            line(format!("Remedy: {}", case.remedy));
        }
    }
    let hidden = finding.count - shown.iter().map(|cases| cases.len()).sum::<usize>();
    if hidden > 0 {
        line(format!("and {hidden} more: see --json"));
    }
    // The remedies for streams differ only in their names.
    if let Some(case) = finding.cases.first().filter(|case| case.subject.stream.is_some()) {
        line(format!("Remedy{}: {}", if finding.count > 1 { " for the first" } else { "" }, case.remedy));
    }
    text
}

fn not_checked(gap: &NotChecked) -> String {
    let mut subjects = gap.subjects[..gap.subjects.len().min(SHOWN_MAX)].join("; ");
    if gap.subjects.len() > SHOWN_MAX {
        subjects.push_str("; and more");
    }
    let (subjects, reason) = (printable(subjects.as_bytes()), printable(gap.reason.as_bytes()));
    format!(
        "{} on {subjects}\n{}\n  Reason: {reason}",
        style("Not checked").bold(),
        wrap(gap.codes.iter().copied())
    )
}

fn summary(report: &Report) -> String {
    let count = |severity| report.findings.iter().filter(|finding| finding.severity == severity).count();
    let [critical, warning, note] = [Severity::Critical, Severity::Warning, Severity::Note].map(count);
    let (inspected, all) = (HumanCount(report.streams_inspected), HumanCount(report.streams));
    let incomplete = if report.not_checked.is_empty() { "" } else { " Some checks could not run." };
    format!(
        "Findings: {critical} critical, {warning} warning, {note} note. Streams inspected: {inspected} of {all}.{incomplete}"
    )
}

fn wrap<'a>(codes: impl Iterator<Item = &'a str>) -> String {
    let mut lines: Vec<String> = Vec::new();
    for code in codes {
        match lines.last_mut().filter(|line| line.len() + code.len() < WIDTH) {
            Some(line) => line.extend([" ", code]),
            None => lines.push(format!("  {code}")),
        }
    }
    lines.join("\n")
}
