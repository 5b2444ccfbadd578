//! The report as a web page that needs nothing else: how Weir stands to its targets, and bars for each kind of work.

use std::fmt::Write;

use crate::report::{Report, Row, verdict::Outcome};

const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;color:#1c2733;background:#fff;max-width:60rem;margin:2rem auto;\
padding:0 1rem}h1{font-size:1.5rem}h2{font-size:1.05rem;margin:2rem 0 .5rem}table{border-collapse:collapse;width:100%}\
td,th{padding:.2rem .6rem;text-align:right;border-bottom:1px solid #e4e9ee}td:first-child,th:first-child{text-align:left}\
.soft{color:#66788a}.met{color:#0a7a3d}.missed{color:#b3261e}.bar{height:.8rem;background:#9fb4c7;border-radius:2px}\
.weir .bar{background:#0b6bcb}td.wide{width:40%}\
@media(prefers-color-scheme:dark){body{color:#dde5ec;background:#12181f}td,th{border-color:#2a3541}\
.met{color:#57c785}.missed{color:#ff8a80}}";

/// The whole page.
pub(crate) fn page(report: &Report) -> String {
    let mut out = format!(
        "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width\"><title>Weir beside its peers</title><style>{STYLE}</style></head><body>\n\
         <h1>Weir beside its peers</h1>\n<p class=\"soft\">{}</p>\n",
        escaped(&report.machine)
    );
    verdicts(&mut out, report);
    let mut rows = &report.rows[..];
    while let Some(first) = rows.first() {
        let same = rows.iter().take_while(|row| (&row.work, &row.load) == (&first.work, &first.load)).count();
        bars(&mut out, &rows[..same]);
        rows = &rows[same..];
    }
    for table in &report.tables {
        _ = write!(out, "<h2>{}</h2>\n<table><tr><th></th>", escaped(&table.title));
        table.columns.iter().for_each(|column| _ = write!(out, "<th>{}</th>", escaped(column)));
        out.push_str("</tr>\n");
        for (name, figures) in &table.rows {
            _ = write!(out, "<tr><td>{}</td>", escaped(name));
            figures.iter().for_each(|figure| _ = write!(out, "<td>{figure:.2}</td>"));
            out.push_str("</tr>\n");
        }
        out.push_str("</table>\n");
    }
    out.push_str("</body></html>\n");
    out
}

fn verdicts(out: &mut String, report: &Report) {
    if report.verdicts.is_empty() {
        return;
    }
    out.push_str(
        "<h2>Targets</h2>\n<table><tr><th></th><th>over</th><th>figure</th><th>target</th><th>measured</th>\
         <th>spread</th><th>one shard</th><th>spread</th></tr>\n",
    );
    for v in &report.verdicts {
        let (what, peer, target) = (escaped(&v.what), v.peer.unwrap_or("–"), escaped(&v.target()));
        _ = write!(out, "<tr><td>{what}</td><td>{peer}</td><td>{}</td><td>{target}</td>", v.figure);
        for outcome in std::iter::once(&v.outcome).chain(&v.one_shard) {
            let Outcome { median, low, high, .. } = outcome;
            let class = outcome.word();
            _ = write!(out, "<td class=\"{class}\">{median:.2} {}</td><td>{low:.2} – {high:.2}</td>", v.unit);
        }
        out.push_str("</tr>\n");
    }
    out.push_str("</table>\n");
}

/// One kind of work under one load: a bar for each server's rate.
fn bars(out: &mut String, rows: &[Row]) {
    let most = rows.iter().map(|row| row.per_second).fold(1.0, f64::max);
    _ = write!(
        out,
        "<h2>{}, {}</h2>\n<table><tr><th></th><th></th><th>ops/s</th><th>p50 ms</th><th>p99 ms</th><th>p99.9 ms</th>\
         <th>CPU µs</th></tr>\n",
        escaped(&rows[0].work),
        escaped(&rows[0].load)
    );
    for row in rows {
        let class = if row.server.starts_with("weir") { " class=\"weir\"" } else { "" };
        _ = writeln!(
            out,
            "<tr{class}><td>{}</td><td class=\"wide\"><div class=\"bar\" style=\"width:{:.1}%\"></div></td><td>{:.0}</td>\
             <td>{:.3}</td><td>{:.3}</td><td>{:.3}</td><td>{:.1}</td></tr>",
            escaped(&row.server),
            100.0 * row.per_second / most,
            row.per_second,
            row.p50_ms,
            row.p99_ms,
            row.p999_ms,
            row.cpu_us
        );
    }
    out.push_str("</table>\n");
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::verdict::Verdict;

    #[test]
    fn a_missed_target_is_told_and_text_stays_text() {
        let mut report = Report::new();
        report.verdicts.push(Verdict::at_most("a <b>", "p50", "s", vec![2.0], 1.0));
        let page = page(&report);
        assert!(page.contains("a &lt;b&gt;</td>"));
        assert!(page.contains("<td class=\"missed\">2.00 s</td>"));
    }
}
