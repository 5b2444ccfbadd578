//! Turns JSON Lines into entries. A value may also span several lines, as `jq` prints it.

use super::job_options::{JobOptions, OptionError};
use crate::json_text::compact;
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::fmt;
use weir_admin::Name;
use weir_admin::repair::Pair;
use weir_stream::delivery::PRIORITIES;

#[derive(Debug, thiserror::Error)]
#[error("line {line} {problem}")]
pub(super) struct LineError {
    line: usize,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("is not valid JSON ({0})")]
    Syntax(#[from] serde_json::Error),
    #[error("has more text after its value: put one value on each line, without commas between them")]
    TrailingText,
    #[error("is an array: publish its elements with --split, or store it whole with --into FIELD")]
    Array,
    #[error("has an array within its array: store such elements with --into FIELD")]
    NestedArray,
    #[error("is not a JSON object: store such values with --into FIELD")]
    NotAnObject,
    #[error("has a string with half of a surrogate pair, which is not text: correct it, or use --into FIELD")]
    Surrogate,
    #[error("has no member with a value, but an entry needs a field: remove it, or use --into FIELD")]
    NoFields,
    #[error("has no data for its job: add the member data")]
    NoData,
    #[error("would have the field {0} twice: remove one from the line or from the arguments")]
    Duplicate(Name),
    #[error(transparent)]
    JobOption(#[from] OptionError),
}

/// The entry that starts on a line.
pub(super) struct Line {
    pub(super) number: usize,
    pub(super) fields: Vec<Pair>,
    /// The members that were left out.
    pub(super) nulls: usize,
    pub(super) is_array: bool,
    /// Whether the member `data` was a string, and is stored without its quotes.
    pub(super) has_unquoted_data: bool,
    /// Empty without `--submit`.
    pub(super) options: JobOptions,
}

/// How values become entries.
#[derive(Clone, Copy, Default)]
pub(super) struct Layout<'a> {
    /// The field for each whole value.
    pub(super) into: Option<&'a Name>,
    /// The fields that every entry gets.
    pub(super) common: &'a [Pair],
    /// Whether each element of an array is an entry.
    pub(super) splits: bool,
    /// Whether the member `data` stays JSON, even if it is a string or null.
    pub(super) has_json_data: bool,
    /// Whether to take the [`JobOptions`] out of the fields.
    pub(super) submits: bool,
}

pub(super) fn parse(text: &str, layout: Layout<'_>) -> impl Iterator<Item = Result<Line, LineError>> {
    let (mut number, mut counted) = (1_usize, 0_usize);
    values(text, layout.splits).map(move |(start, value)| {
        number += text[counted..start].matches('\n').count();
        counted = start;
        value
            .and_then(|json| entry(number, json, layout))
            .map_err(|problem| LineError { line: number, problem })
    })
}

/// The value of each entry, with its offset in `text`.
fn values(text: &str, splits: bool) -> impl Iterator<Item = (usize, Result<&RawValue, Problem>)> {
    let mut stream = Deserializer::from_str(text).into_iter::<&RawValue>();
    let lines = std::iter::from_fn(move || {
        let start = text.len() - text[stream.byte_offset()..].trim_ascii_start().len();
        let elements: Result<Vec<&RawValue>, Problem> =
            stream.next()?.map_err(Problem::from).and_then(|value| {
                match text[stream.byte_offset()..].trim_start_matches([' ', '\t']).chars().next() {
                    Some(next) if next != '\n' => Err(Problem::TrailingText),
                    _ if splits && value.get().starts_with('[') => {
                        serde_json::from_str(value.get()).map_err(Problem::from)
                    }
                    _ => Ok(vec![value]),
                }
            });
        let offset = |json: &RawValue| json.get().as_ptr().addr() - text.as_ptr().addr();
        Some(match elements {
            Ok(elements) => Vec::from_iter(elements.into_iter().map(|json| (offset(json), Ok(json)))),
            Err(problem) => vec![(start, Err(problem))],
        })
    });
    lines.flatten()
}

fn entry(number: usize, json: &RawValue, layout: Layout<'_>) -> Result<Line, Problem> {
    let (mut fields, mut nulls, mut has_unquoted_data) = (Vec::new(), 0, false);
    match (layout.into, json.get().chars().next()) {
        (Some(field), _) => fields.push(Pair(field.clone(), Name(compact(json).into_bytes()))),
        (None, Some('{')) => {
            // The syntax has been checked, but the escapes in strings have not been decoded.
            let members = Deserializer::from_str(json.get())
                .deserialize_map(Members)
                .map_err(|_| Problem::Surrogate)?;
            for (name, value) in members {
                let value = if layout.has_json_data && name == "data" {
                    Some(compact(value))
                } else {
                    has_unquoted_data |= name == "data" && value.get().starts_with('"');
                    let value = field_value(value)?;
                    if name == "priority" { value.map(without_zero_fraction) } else { value }
                };
                match value {
                    Some(value) => fields.push(Pair(Name(name.into_bytes()), Name(value.into_bytes()))),
                    None => nulls += 1,
                }
            }
        }
        (None, Some('[')) if layout.splits => return Err(Problem::NestedArray),
        (None, Some('[')) => return Err(Problem::Array),
        (None, _) => return Err(Problem::NotAnObject),
    }
    fields.extend_from_slice(layout.common);
    let mut names = BTreeSet::new();
    if let Some(Pair(name, _)) = fields.iter().find(|pair| !names.insert(pair.0.clone())) {
        return Err(Problem::Duplicate(name.clone()));
    }
    let options = if layout.submits { JobOptions::take(&mut fields)? } else { JobOptions::default() };
    if layout.submits && fields.is_empty() {
        return Err(Problem::NoData);
    }
    let is_array = json.get().starts_with('[');
    if fields.is_empty() {
        Err(Problem::NoFields)
    } else {
        Ok(Line { number, fields, nulls, is_array, has_unquoted_data, options })
    }
}

/// `None` for null. Otherwise `"key": null` would put all such jobs into the ordering key `null`.
fn field_value(json: &RawValue) -> Result<Option<String>, Problem> {
    match json.get() {
        "null" => Ok(None),
        text if text.starts_with('"') => serde_json::from_str(text).map_err(|_| Problem::Surrogate),
        _ => Ok(Some(compact(json))),
    }
}

/// Many programs write 1 as `1.0`, but a group reads only a single digit as a priority.
fn without_zero_fraction(value: String) -> String {
    let levels = 1..=PRIORITIES as u8;
    let level = value
        .parse::<f64>()
        .ok()
        .and_then(|number| levels.into_iter().find(|level| number == f64::from(*level)));
    level.map_or(value, |level| level.to_string())
}

/// Reads the members of an object in their order, including repeated ones.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_priority_with_a_zero_fraction_is_stored_as_its_digit() {
        let text =
            ["1.0", "5e0", "1.5", r#""high""#].map(|value| format!("{{\"priority\": {value}}}\n")).concat();
        let stored =
            super::parse(&text, Default::default()).map(|line| line.unwrap().fields[0].1.to_string());
        assert_eq!(Vec::from_iter(stored), ["1", "5", "1.5", "high"]);
    }

    #[test]
    fn an_error_names_the_line_on_which_the_value_starts() {
        for (bad, problem) in [
            ("{\"a\": 1\n{\"a\": 2}", "is not valid JSON"),
            ("é", "is not valid JSON"),
            (r#"{"a": 1},"#, "has more text"),
            (r#"[{"a": 1}]"#, "is an array"),
            ("7", "is not a JSON object"),
            (r#"{"a": "\ud800"}"#, "has a string with half"),
            (r#"{"a": null}"#, "has no member"),
            (r#"{"a": 1, "a": 2}"#, "would have the field a twice"),
        ] {
            let text = format!("{{\n\"a\": 1}}\n\n{bad}\n");
            let error = super::parse(&text, Default::default()).find_map(Result::err).unwrap().to_string();
            assert!(error.starts_with(&format!("line 4 {problem}")), "{bad}: {error}");
        }
    }
}
