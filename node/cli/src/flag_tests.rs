//! The spellings of times, durations and sizes, in every flag that takes one.

use clap::Command;
use std::time::Duration;
use weir_types::EntryId;

/// The value of the flag that ends `command`.
fn value<T: Clone + Send + Sync + 'static>(command: &str, text: &str) -> Result<T, String> {
    thread_local!(static WEIR: Command = Command::new("weir").no_binary_name(true).subcommands(crate::commands()));
    let parsed = WEIR.with(Command::clone).try_get_matches_from(command.split(' ').chain([text]));
    let mut matches = &parsed.map_err(|error| error.to_string())?;
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    Ok(matches.get_one::<T>(command.rsplit("--").next().unwrap()).unwrap().clone())
}

#[test]
fn released_durations_keep_their_meaning() {
    // Earlier releases parsed flags with `humantime`.
    let units = "nanos nsec ns usec us µs millis msec ms seconds second secs sec s minutes minute min mins m hours \
                 hour hr hrs h days day d weeks week wk wks w months month years year yr yrs y";
    for unit in units.split(' ') {
        for number in ["0", "7", "007", "7 ", " 1 000", "1.5", "2.25 ", "1h3", "2 days 3"] {
            let text = format!("{number}{unit}");
            match humantime::parse_duration(&text) {
                Ok(released) => assert_eq!(crate::flags::duration(&text), Ok(released), "{text}"),
                Err(_) => assert!(number.contains('.') && unit.starts_with('n'), "{text}"),
            }
        }
    }
}

#[test]
fn all_duration_flags_agree() {
    for (flag, bare) in [
        ("backup prune d --older-than", None),
        ("backup start d --base-interval", None),
        ("backup start d --timeout", Some(90)),
        ("rebalance --timeout", Some(90)),
        ("size --rate 1 --entry-bytes 1 --outage", Some(90)),
    ] {
        let seconds = |text| value::<Duration>(flag, text).map(|duration| duration.as_secs());
        for (text, expected) in
            [("0", 0), ("6m", 360), ("6MIN", 360), ("1.5H", 5400), ("6months", 15_780_096)]
        {
            assert_eq!(seconds(text), Ok(expected), "{flag} {text}");
        }
        assert_eq!(seconds("90").ok(), bare, "{flag}");
        for text in ["6M", "1y 6M", "1H30M"] {
            assert!(seconds(text).unwrap_err().contains("write `min` or `months`"), "{flag} {text}");
        }
    }
}

#[test]
fn all_time_flags_agree() {
    const MS: u64 = 1_772_357_400_000;
    let flags = [("tail s --from", 0), ("dlq purge s --from", 0), ("dlq replay s --to", u64::MAX)];
    for (text, ms, sequence) in [
        ("0", 0, None),
        ("+5", 5, None),
        ("999999999", 999_999_999, None),
        ("10000000000", 10_000_000_000, None),
        ("1772357400-0", MS / 1000, Some(0)),
        ("1772357400000", MS, None),
        ("1772357400000-7", MS, Some(7)),
        ("@1772357400", MS, None),
        ("2026-03-01T09:30:00Z", MS, None),
        ("2026-03-01 10:30:00.25+01:00", MS + 250, None),
    ] {
        assert_eq!(value("backup restore d --at", text), Ok(ms), "{text}");
        for (flag, missing) in flags {
            assert_eq!(value(flag, text), Ok(EntryId::new(ms, sequence.unwrap_or(missing))), "{flag} {text}");
        }
    }
    for (text, remedy) in [
        ("1772357400", "write @1772357400 or 1772357400000 for 2026-03-01T09:30:00.000Z"),
        (" +1772357400", "looks like Unix seconds"),
        ("@1772357400000", "Unix milliseconds"),
        ("2026-03-01", "with a zone"),
        ("2026-03-01T09:30:00", "with a zone"),
    ] {
        assert!(value::<u64>("backup restore d --at", text).unwrap_err().contains(remedy), "{text}");
        for (flag, _) in flags {
            assert!(value::<EntryId>(flag, text).unwrap_err().contains(remedy), "{flag} {text}");
        }
    }
    assert_eq!(value("dlq purge s --id", "1772357400"), Ok(EntryId::new(MS / 1000, 0)));
}

#[test]
fn all_size_flags_agree() {
    for flag in ["slots move 1 --to 0 --rate", "size --rate 1 --outage 1 --entry-bytes"] {
        for (text, bytes) in [
            ("1_000", 1000_u64),
            ("1e3", 1000),
            ("2 bytes", 2),
            ("2M", 2_000_000),
            ("2MB", 2 << 20),
            ("1.5Ki", 1536),
        ] {
            assert_eq!(value(flag, text), Ok(bytes), "{flag} {text}");
        }
    }
    assert_eq!(value("rebalance --shards 2 --rate", "50mb/s"), Ok(50_u64 << 20));
}
