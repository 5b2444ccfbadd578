//! Finds valid input that may not be stored as its author expects.

use super::job_options::MEMBERS;
use super::json_lines::{Layout, Line};
use crate::json_text;
use crate::terminal::note;
use std::collections::BTreeSet;
use weir_admin::repair::Pair;

#[derive(Default)]
pub(super) struct Surprises {
    nulls: usize,
    /// The options of jobs that are stored as fields.
    options: BTreeSet<&'static str>,
    /// The first line whose member `data` is stored as text that is not JSON.
    text_data: Option<usize>,
    /// The first line whose string `data` would be read as a number, a boolean or null.
    retyped_data: Option<usize>,
    /// The first line that submits a job without data.
    no_data: Option<usize>,
    /// The first line whose priority a group would ignore.
    odd_priority: Option<usize>,
    has_array: bool,
}

impl Surprises {
    pub(super) fn add(&mut self, line: &Line, layout: Layout<'_>) {
        self.nulls += line.nulls;
        self.has_array |= line.is_array && !layout.splits;
        let find = |name: &str| line.fields.iter().find(|Pair(field, _)| field.0 == name.as_bytes());
        self.options.extend(MEMBERS.into_iter().filter(|member| find(member).is_some()));
        if find("priority").is_some_and(|Pair(_, value)| !matches!(value.0[..], [b'1'..=b'5'])) {
            self.odd_priority.get_or_insert(line.number);
        }
        match find("data") {
            Some(Pair(_, data)) if json_text::parse(&data.0).is_none() => {
                _ = self.text_data.get_or_insert(line.number)
            }
            // A string that holds an object, an array or a string was encoded on purpose.
            Some(Pair(_, data))
                if line.has_unquoted_data
                    && !matches!(data.0.trim_ascii_start().first(), Some(b'{' | b'[' | b'"')) =>
            {
                _ = self.retyped_data.get_or_insert(line.number)
            }
            None if layout.submits => _ = self.no_data.get_or_insert(line.number),
            _ => {}
        }
    }

    /// Prints one note for each kind, given the number of all entries.
    pub(super) fn print(self, entries: usize) {
        let Surprises { nulls, options, text_data, retyped_data, no_data, odd_priority, has_array } = self;
        if nulls > 0 {
            note(&format!(
                "Note: members that are null ({nulls}) get no field. To keep whole lines, pass --into FIELD."
            ));
        }
        if !options.is_empty() {
            let names = Vec::from_iter(options).join(", ");
            note(&format!(
                "Note: job options ({names}) are stored as ordinary fields, and have no effect. To apply them, pass --submit."
            ));
        }
        if has_array && entries == 1 {
            note(
                "Note: the input is one array, which becomes one entry. For one entry per element, pass --split.",
            );
        }
        if let Some(line) = text_data {
            note(&format!(
                "Note: data is stored as text that is not JSON, first on line {line}, and the worker libraries fail such \
                 jobs. To store a JSON string, pass --json-data."
            ));
        }
        if let Some(line) = retyped_data {
            note(&format!(
                "Note: a string in data loses its quotes, first on line {line}, so the worker libraries read a number, a \
                 boolean or null. To store a JSON string, pass --json-data."
            ));
        }
        if let Some(line) = odd_priority {
            note(&format!(
                "Note: a priority is not one of 1 to 5, first on line {line}. A group treats it as 3."
            ));
        }
        if let Some(line) = no_data {
            note(&format!(
                "Note: the job on line {line} has no member data. To use whole lines as data, pass --into data."
            ));
        }
    }
}
