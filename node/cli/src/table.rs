//! Tables with bold headings.

use std::fmt;

/// Displays without a final newline.
pub(crate) struct Table<const N: usize> {
    align_right: [bool; N],
    rows: Vec<[String; N]>,
}

impl<const N: usize> Table<N> {
    /// A heading that starts with `>` aligns its column to the right.
    pub(crate) fn new(headings: &[&str; N]) -> Self {
        let align_right = headings.map(|text| text.starts_with('>'));
        Table { align_right, rows: vec![headings.map(|text| text.trim_start_matches('>').to_owned())] }
    }

    /// Adds a row. Terminal controls are escaped when it is displayed.
    pub(crate) fn row(&mut self, cells: [String; N]) {
        self.rows.push(cells);
    }
}

impl<const N: usize> fmt::Display for Table<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = weir_admin::format_table(&self.rows, |at| self.align_right[at]);
        let mut lines = text.lines();
        write!(f, "{}", console::style(lines.next().unwrap_or_default()).bold())?;
        lines.try_for_each(|line| write!(f, "\n{line}"))
    }
}
