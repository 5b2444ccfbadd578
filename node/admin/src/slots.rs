//! Slot ranges as operators write them: `0-99,200`.

const SLOT_MAX: u16 = 16383;

/// Parses inclusive ranges.
///
/// # Errors
/// A description of the valid syntax.
pub fn parse_slots(text: &str) -> Result<Vec<(u16, u16)>, &'static str> {
    let slot = |text: &str| text.trim().parse().ok().filter(|slot| *slot <= SLOT_MAX);
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        slot(first).zip(slot(last)).filter(|(first, last)| first <= last)
    };
    let ranges: Option<_> = text.split(',').map(range).collect();
    ranges.ok_or("expected slots from 0 to 16383, such as 866 or 0-99,200-299")
}

/// The reverse of [`parse_slots`].
pub fn format_slots(ranges: &[(u16, u16)]) -> String {
    let range = |(first, last): &(u16, u16)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    ranges.iter().map(range).collect::<Vec<_>>().join(",")
}

/// As [`format_slots`], shortened to fit a table or a message.
pub fn abbreviate_slots(ranges: &[(u16, u16)]) -> String {
    const SHOWN: usize = 4;
    match ranges.split_at_checked(SHOWN) {
        Some((shown, rest)) if rest.len() > 1 => {
            format!("{} and {} more ranges", format_slots(shown), rest.len())
        }
        _ => format_slots(ranges),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ascending_ranges_of_existing_slots_parse() {
        assert_eq!(format_slots(&parse_slots("0-99, 200,16383-16383").unwrap()), "0-99,200,16383");
        for text in ["", "1,", "-1", "5-4", "0-16384", "1-2-3", "orders"] {
            assert!(parse_slots(text).is_err(), "{text}");
        }
    }
}
