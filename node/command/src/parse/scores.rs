//! Scores, and the bounds of ranges in sorted sets.

use super::*;
use weir_stream::{MemberBound, ScoreBound};

/// Parses a number as C's `strtod` does, but rejects trailing characters.
fn number(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let Some(digits) = unsigned.strip_prefix("0x").or_else(|| unsigned.strip_prefix("0X")) else {
        return text.parse().ok();
    };
    let number = hexadecimal(digits)?;
    Some(if text.starts_with('-') { -number } else { number })
}

fn hexadecimal(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once(['p', 'P']).unwrap_or((text, "0"));
    let (whole, part) = digits.split_once('.').unwrap_or((digits, ""));
    let exponent: i32 = exponent.parse().ok()?;
    let mut number = None;
    for digit in whole.chars().chain(part.chars()) {
        number = Some(number.unwrap_or(0.0) * 16.0 + f64::from(digit.to_digit(16)?));
    }
    Some(number? * 2f64.powi(exponent.saturating_sub(4 * part.len() as i32)))
}

/// Parses a score: a number or an infinity. A value that overflows to infinity or underflows to 0 is rejected.
pub(super) fn score_or(arg: &[u8], otherwise: &'static str) -> Parsed<f64> {
    let refused = || Refused::from(otherwise);
    let text = std::str::from_utf8(arg).map_err(|_| refused())?;
    let score = number(text).ok_or_else(refused)?;
    let mantissa = text.split(['e', 'E']).next().unwrap_or(text);
    let is_exact = match score {
        _ if score.is_infinite() => text.contains(['n', 'N']),
        0.0 => !mantissa.contains(|c: char| ('1'..='9').contains(&c)),
        _ => !score.is_nan(),
    };
    if is_exact { Ok(score) } else { Err(refused()) }
}

pub(super) fn score(arg: &[u8]) -> Parsed<f64> {
    score_or(arg, "ERR value is not a valid float")
}

/// Parses the bound of a score range. As in Redis, it ends at a NUL byte, leading spaces are ignored, and an empty
/// bound means 0.
pub(super) fn score_bound(arg: &[u8]) -> Parsed<ScoreBound> {
    let arg = arg.split(|byte| *byte == 0).next().unwrap_or(arg);
    let open = arg.strip_prefix(b"(");
    let text = std::str::from_utf8(open.unwrap_or(arg)).ok();
    let is_space = |c: char| matches!(c, ' ' | '\t'..='\r');
    let score = text.and_then(|text| match text {
        "" => Some(0.0),
        text => number(text.trim_start_matches(is_space)),
    });
    match score {
        Some(score) if !score.is_nan() => Ok(ScoreBound { score, excluded: open.is_some() }),
        _ => Err(Refused::from("ERR min or max is not a float")),
    }
}

/// Parses the bound of a lexicographic range.
pub(super) fn member_bound(arg: &Bytes) -> Parsed<MemberBound> {
    match &arg[..] {
        b"-" => Ok(MemberBound::First),
        b"+" => Ok(MemberBound::Last),
        [b'[', ..] => Ok(MemberBound::Included(arg.slice(1..))),
        [b'(', ..] => Ok(MemberBound::Excluded(arg.slice(1..))),
        _ => Err(Refused::from("ERR min or max not valid string range item")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_read_as_redis_reads_them() {
        for (text, number) in [
            ("0x10", Some(16.0)),
            ("-0x1.8p1", Some(-3.0)),
            ("0x", None),
            ("0x.p1", None),
            ("+1", Some(1.0)),
            ("1.", Some(1.0)),
            ("+.5e+1", Some(5.0)),
            ("iNfInItY", Some(f64::INFINITY)),
            ("-inf", Some(f64::NEG_INFINITY)),
            ("1e400", None),
            ("1e-400", None),
            ("0e-400", Some(0.0)),
            ("4.9e-324", Some(5e-324)),
            ("nan", None),
            (" 1", None),
            ("1 ", None),
            ("", None),
            ("1e", None),
        ] {
            assert_eq!(score(text.as_bytes()).ok(), number, "{text:?}");
        }
    }

    #[test]
    fn bounds_are_parsed_more_leniently_than_scores() {
        let read = |text: &str| score_bound(text.as_bytes()).ok().map(|bound| (bound.score, bound.excluded));
        for (text, bound) in [
            ("", Some((0.0, false))),
            ("(", Some((0.0, true))),
            (" 1", Some((1.0, false))),
            ("( 1", Some((1.0, true))),
            ("-1e400", Some((f64::NEG_INFINITY, false))),
            ("1\0x", Some((1.0, false))),
            ("(+inf", Some((f64::INFINITY, true))),
            (" ", None),
            ("((1", None),
            ("1 ", None),
            ("nan", None),
        ] {
            assert_eq!(read(text), bound, "{text:?}");
        }
    }
}
