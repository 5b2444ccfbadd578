//! Borderless tables.

use crate::terminal::printable;
use console::{Alignment, measure_text_width, pad_str, style};
use std::fmt;

/// A longer cell overflows its column instead of widening every row.
const COLUMN_WIDTH_MAX: usize = 80;

/// Displays without a final newline.
pub(crate) struct Table<const N: usize> {
    alignments: [Alignment; N],
    rows: Vec<[String; N]>,
}

impl<const N: usize> Table<N> {
    /// A heading that starts with `>` aligns its column to the right.
    pub(crate) fn new(headings: &[&str; N]) -> Self {
        let alignments =
            headings.map(|text| if text.starts_with('>') { Alignment::Right } else { Alignment::Left });
        Table { alignments, rows: vec![headings.map(|text| text.trim_start_matches('>').to_owned())] }
    }

    /// Adds a row, with terminal controls escaped.
    pub(crate) fn row(&mut self, cells: [String; N]) {
        self.rows.push(cells.map(|cell| printable(cell.as_bytes())));
    }
}

impl<const N: usize> fmt::Display for Table<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths: [usize; N] = std::array::from_fn(|column| {
            let widest = self.rows.iter().map(|row| measure_text_width(&row[column])).max();
            widest.unwrap_or(0).min(COLUMN_WIDTH_MAX)
        });
        let line = |row: &[String; N]| {
            let cells: Vec<_> =
                (0..N).map(|at| pad_str(&row[at], widths[at], self.alignments[at], None)).collect();
            cells.join("  ").trim_end().to_owned()
        };
        write!(f, "{}", style(line(&self.rows[0])).bold())?;
        self.rows[1..].iter().try_for_each(|row| write!(f, "\n{}", line(row)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_and_escaped_text_stays_aligned() {
        let mut table = Table::new(&["ZONE", ">KEYS"]);
        table.row(["東京".into(), "7".into()]);
        table.row(["\x1b[2J".into(), "12".into()]);
        let text = table.to_string();
        assert_eq!(console::strip_ansi_codes(&text), "ZONE     KEYS\n東京        7\n\\x1b[2J    12");
    }
}
