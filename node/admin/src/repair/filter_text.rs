//! The text form of a policy's FILTER: `field=pattern,pattern`.
//!
//! The parts are escaped like any [`Name`]. Spaces around a part are ignored, and `""` stands for the empty value.

use super::error::PlanError;
use crate::Name;
use crate::dlq::connection::{field, text};
use bytes::Bytes;
use weir_resp::Value;

const EMPTY: &str = "\"\"";

/// Reads the filter from the reply to `XINFO POLICY`.
pub(super) fn show(policy: &Value) -> Option<String> {
    let name = escape(field(policy, "filterfield")?.bytes()?).replace('=', r"\x3d");
    let patterns = field(policy, "filter")?.array()?.iter().filter_map(Value::bytes);
    Some(format!("{name}={}", Vec::from_iter(patterns.map(|pattern| escape(pattern))).join(",")))
}

/// The arguments of FILTER: the field, the number of patterns, and the patterns.
pub(super) fn arguments(given: &str) -> Result<Vec<Bytes>, PlanError> {
    let invalid = |expected| PlanError::InvalidValue { name: "filter", expected };
    let malformed = || invalid("a field and its values, such as type=email,sms:*");
    if matches!(given.trim(), "" | "off") {
        return Ok(vec![Bytes::new(), text(0)]);
    }
    let (name, patterns) = given.split_once('=').ok_or_else(malformed)?;
    let name = unescape(name).filter(|name| !name.is_empty()).ok_or_else(malformed)?;
    let patterns: Vec<Bytes> =
        patterns.split(',').map(unescape).collect::<Option<_>>().ok_or_else(malformed)?;
    if patterns.iter().any(|pattern| pattern.split_last().is_some_and(|(_, prefix)| prefix.contains(&b'*'))) {
        return Err(invalid("exact values, or prefixes with a * at the end only"));
    }
    Ok([name, text(patterns.len())].into_iter().chain(patterns).collect())
}

fn escape(part: &[u8]) -> String {
    if part.is_empty() {
        return EMPTY.to_owned();
    }
    let escaped = Name::from(part).to_string().replace(',', r"\x2c").replace('"', r"\x22");
    if escaped.starts_with(' ') || escaped.ends_with(' ') { escaped.replace(' ', r"\x20") } else { escaped }
}

/// `None` for a part that was left out.
fn unescape(part: &str) -> Option<Bytes> {
    match part.trim_matches(' ') {
        "" => None,
        EMPTY => Some(Bytes::new()),
        escaped => {
            let Ok(Name(bytes)) = escaped.parse();
            Some(bytes.into())
        }
    }
}
