//! The server's [marks](weir_env::marks) that runs have reached.

use std::collections::BTreeSet;

use weir_env::marks::{self, Mark};

/// The places of the marks that this process has reached.
pub(crate) fn reached() -> BTreeSet<String> {
    marks::all().filter(|mark| mark.is_reached()).map(place).collect()
}

fn place(mark: &Mark) -> String {
    format!("{}:{}", mark.file, mark.line)
}

fn unreached(reached: &BTreeSet<String>) -> Vec<&'static Mark> {
    let mut unreached: Vec<&Mark> = marks::all().filter(|mark| !reached.contains(&place(mark))).collect();
    unreached.sort_by_key(|mark| (mark.file, mark.line));
    unreached
}

/// One line with the share of the marks that were `reached`, or `None` if this build has no marks.
pub(crate) fn summary(reached: &BTreeSet<String>) -> Option<String> {
    let total = marks::all().count();
    let count = total - unreached(reached).len();
    Some(format!("reached {count} of {total} marks ({}%)", (100 * count).checked_div(total)?))
}

/// A table of the marks that were not `reached`.
pub(crate) fn table(reached: &BTreeSet<String>) -> String {
    let mut rows = vec![["never reached".to_owned(), "place".to_owned()]];
    rows.extend(unreached(reached).into_iter().map(|mark| [mark.name.to_owned(), place(mark)]));
    weir_admin::format_table(&rows, |_| false)
}
