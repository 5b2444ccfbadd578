//! Lays out users' JSON. Only white space changes, so members keep their order and numbers keep their digits.

use serde_json::value::RawValue;

/// Deeper levels are not indented further, which keeps the output linear in the input.
const INDENTED_LEVELS_MAX: usize = 32;

/// `None` unless `bytes` is one JSON value.
pub(crate) fn parse(bytes: &[u8]) -> Option<&RawValue> {
    serde_json::from_slice(bytes).ok()
}

/// On one line.
pub(crate) fn compact(json: &RawValue) -> String {
    characters(json).map(|(c, _)| c).collect()
}

/// With one member or element per line.
pub(crate) fn indented(json: &RawValue) -> String {
    let (mut text, mut depth, mut previous) = (String::new(), 0, None);
    for (c, is_quoted) in characters(json) {
        let sign = (!is_quoted).then_some(c);
        let (opened, closes) = (matches!(previous, Some('{' | '[')), matches!(sign, Some('}' | ']')));
        depth = depth + usize::from(opened) - usize::from(closes);
        if opened != closes || previous == Some(',') {
            text.push('\n');
            text.push_str(&"  ".repeat(depth.min(INDENTED_LEVELS_MAX)));
        } else if previous == Some(':') {
            text.push(' ');
        }
        text.push(c);
        previous = sign;
    }
    text
}

/// The characters apart from the white space between tokens, and whether each is within a string.
fn characters(json: &RawValue) -> impl Iterator<Item = (char, bool)> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    json.get().chars().filter_map(move |c| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        (is_quoted || !c.is_whitespace()).then_some((c, is_quoted))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_white_space_changes() {
        let json = parse(br#" { "z": [1.10, { }], "a": "\\\" {, \\" } "#).unwrap();
        assert_eq!(compact(json), r#"{"z":[1.10,{}],"a":"\\\" {, \\"}"#);
        let lines = ["{", r#"  "z": ["#, "    1.10,", "    {}", "  ],", r#"  "a": "\\\" {, \\""#, "}"];
        assert_eq!(indented(json), lines.join("\n"));
    }
}
