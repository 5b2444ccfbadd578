//! Decimal numbers as the protocol writes them.

/// Parses a decimal `i64` in canonical form. A `+` sign, leading zeros and spaces are rejected.
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        _ => (false, text),
    };
    match digits {
        [] => return None,
        [b'0'] => return if negative { None } else { Some(0) },
        [b'0', ..] => return None,
        _ => {}
    }
    if digits.len() > 19 {
        return None;
    }
    let mut n: u64 = 0;
    for &d in digits {
        if !d.is_ascii_digit() {
            return None;
        }
        // 19 digits stay below 2^64.
        n = n * 10 + u64::from(d - b'0');
    }
    if negative {
        if n <= i64::MIN.unsigned_abs() { Some((n as i64).wrapping_neg()) } else { None }
    } else {
        i64::try_from(n).ok()
    }
}

/// Appends `n` in decimal.
pub(crate) fn push_i64(out: &mut Vec<u8>, n: i64) {
    out.extend_from_slice(itoa::Buffer::new().format(n).as_bytes());
}

/// Formats a double as Redis does, with the fewest digits that parse back to the same value.
pub(crate) fn double_text(number: f64) -> String {
    /// Integers up to this value are written without an exponent.
    const WHOLE_MAX: f64 = (1u64 << 62) as f64;
    if !number.is_finite() || (number == 0.0 && number.is_sign_negative()) {
        return number.to_string().to_ascii_lowercase();
    }
    if number.fract() == 0.0 && number.abs() <= WHOLE_MAX {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let count = digits.bytes().filter(u8::is_ascii_digit).count() as i32;
    let is_short = match exponent - count + 1 {
        zeros @ 0.. => zeros < 8,
        behind_dot => behind_dot > -7 || exponent.abs() < 4,
    };
    match is_short {
        true => number.to_string(),
        false => format!("{digits}e{exponent:+}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_formatted_as_in_redis() {
        for (number, text) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (3.0, "3"),
            (0.1, "0.1"),
            (-2.5, "-2.5"),
            (1e18, "1000000000000000000"),
            (4.611686018427388e18, "4611686018427387904"),
            (1e19, "1e+19"),
            (1.2345678901234567e22, "12345678901234568000000"),
            (1e-5, "0.00001"),
            (1e-6, "0.000001"),
            (1e-7, "1e-7"),
            (0.0012345678, "0.0012345678"),
            (0.00012345, "1.2345e-4"),
            (-1.5e300, "-1.5e+300"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(double_text(number), text);
        }
    }

    #[test]
    fn only_the_canonical_form_is_an_integer() {
        for (text, value) in [
            ("0", Some(0)),
            ("7", Some(7)),
            ("-7", Some(-7)),
            ("9223372036854775807", Some(i64::MAX)),
            ("-9223372036854775808", Some(i64::MIN)),
            ("9223372036854775808", None),
            ("-9223372036854775809", None),
            ("99999999999999999999", None),
            ("", None),
            ("-", None),
            ("-0", None),
            ("007", None),
            ("+1", None),
            (" 1", None),
            ("1 ", None),
            ("1.5", None),
            ("abc", None),
        ] {
            assert_eq!(parse_i64(text.as_bytes()), value, "{text:?}");
        }
    }

    #[test]
    fn written_integers_are_read_back() {
        for n in [0, 1, -1, 10, 99, 100, i64::MAX, i64::MIN] {
            let mut out = Vec::new();
            push_i64(&mut out, n);
            assert_eq!(parse_i64(&out), Some(n));
        }
    }
}
