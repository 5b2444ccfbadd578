//! Borderless tables for terminals.

use crate::printable;
use tabular::{Row, Table};
use unicode_width::UnicodeWidthStr;

/// A longer cell overflows its column instead of widening every row.
const COLUMN_WIDTH_MAX: usize = 80;

/// Aligns `rows`, of which the first has the headings, and escapes terminal controls. Every line ends with a newline.
///
/// `align_right` receives the index of each column. Missing cells are left empty.
pub fn format_table(rows: &[impl AsRef<[String]>], align_right: impl Fn(usize) -> bool) -> String {
    let columns = 0..rows.first().map_or(0, |headings| headings.as_ref().len());
    let formats: Vec<_> = columns.clone().map(|at| if align_right(at) { "{:>}" } else { "{:<}" }).collect();
    let mut table = Table::new(&formats.join("  "));
    for cells in rows {
        table.add_row(columns.clone().fold(Row::new(), |row, at| {
            let text = printable(cells.as_ref().get(at).map_or(&[], String::as_bytes));
            row.with_custom_width_cell(&text, text.width().min(COLUMN_WIDTH_MAX))
        }));
    }
    table.to_string().lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_and_escaped_text_stays_aligned() {
        let rows = [["ZONE", "KEYS"], ["東京", "7"], ["\x1b[2J", "12"]].map(|row| row.map(String::from));
        assert_eq!(format_table(&rows, |at| at == 1), "ZONE     KEYS\n東京        7\n\\x1b[2J    12\n");
    }

    #[test]
    fn a_long_cell_overflows_and_a_missing_one_is_empty() {
        let long = "x".repeat(100_000);
        let rows = [vec!["A".into(), "B".into()], vec![long.clone(), "1".into()], vec!["y".into()]];
        assert_eq!(format_table(&rows, |_| false), format!("{:80}  B\n{long}  1\ny\n", "A"));
    }
}
