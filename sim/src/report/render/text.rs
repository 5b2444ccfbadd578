//! The report for a terminal.

use super::{
    Results, notes,
    tables::{self, Table},
};
use crate::report::escape;

pub(crate) fn report(results: &Results<'_>) -> String {
    let (spec, figures) = &results[0];
    let variant = spec.variant.as_ref().filter(|_| results.len() == 1);
    let title = variant.map_or_else(|| spec.title.clone(), |name| format!("{} ({name})", spec.title));
    let mut blocks = vec![lines([title, notes::about(results)])];
    if results.len() == 1 {
        blocks.extend(
            [
                tables::gaps(figures),
                tables::writes(spec, figures),
                tables::latency(figures),
                tables::events(results),
                tables::waits(figures),
                tables::throughput(figures),
            ]
            .map(table),
        );
        blocks.extend([lines(notes::warnings(results)), lines([notes::disk(figures)])]);
    } else {
        blocks.extend([tables::variant_writes(results), tables::variant_times(results)].map(table));
        blocks.extend([lines(notes::fault_legend(spec)), table(tables::events(results))]);
        blocks.push(lines(notes::warnings(results)));
        blocks.push(lines(["For the details of a variant, add --variant NAME or --html FILE.".to_owned()]));
    }
    blocks.push(lines(notes::method(results)));
    let violations = results.iter().flat_map(|(_, figures)| &figures.violations);
    blocks.push(lines(violations.map(|violation| format!("VIOLATED: {violation}"))));
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n")
}

fn lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| escape::terminal(&line) + "\n").collect()
}

/// Aligns the columns. A table without rows is left out.
fn table(table: Table) -> String {
    if table.rows.is_empty() {
        return String::new();
    }
    let escaped = |row: &Vec<String>| row.iter().map(|cell| escape::terminal(cell)).collect::<Vec<_>>();
    let rows: Vec<_> = [&table.head].into_iter().chain(&table.rows).map(escaped).collect();
    weir_admin::format_table(&rows, |column| column > 0)
}
