//! The commands for job records.

use super::parsing::{read, refused, words, write};
use crate::parse::jobs::names_guard;
use weir_stream::delivery::{
    DeliveryCommand, DeliveryQuery, JobList, JobRelation, NOTE_BYTES_MAX, Note, RecordCommand, RecordQuery,
    StreamConfig, Xsubmit,
};
use weir_stream::{Command, ExpireWhen, Format, Query};

fn command(line: &str) -> RecordCommand {
    let Command::Delivery(delivery) = write(line) else { panic!("{line}") };
    let DeliveryCommand::Records { command, .. } = *delivery else { panic!("{line}") };
    command
}

fn submission(options: &str) -> Xsubmit {
    let RecordCommand::Submit(job) = command(&format!("XSUBMIT s g a {options}")) else {
        panic!("{options}")
    };
    job
}

#[test]
fn a_submission_takes_its_options_in_any_order_and_keywords_as_values() {
    let expected = Xsubmit {
        group: "g".into(),
        id: "a".into(),
        when: Some(ExpireWhen::In(2000)),
        expire_ms: Some(5),
        relation: Some(JobRelation::After(words("FIELDS b b"))),
        notes: vec![("FIELDS".into(), "1".into()), ("n".into(), "".into())],
        fields: words("IN 1 NOTE 2"),
    };
    assert_eq!(
        submission("note FIELDS 1 after 3 FIELDS b b expire 5 NOTE n '' in 2s fields 2 IN 1 NOTE 2"),
        expected
    );
    assert_eq!(submission("AT 7 FIELDS 1 f v").when, Some(ExpireWhen::At(7)));
    for (option, relation) in [
        ("AFTER 0", JobRelation::After(Vec::new())),
        ("UNIQUE FIELDS", JobRelation::Unique("FIELDS".into())),
        ("DEBOUNCE n 1s", JobRelation::Debounce("n".into(), 1000)),
    ] {
        assert_eq!(submission(&format!("{option} FIELDS 1 f v")).relation, Some(relation));
    }
}

#[test]
fn queries_name_their_parts_and_pages() {
    let jobs = |notes, inputs, fields| RecordQuery::Jobs { ids: words("a NOTES"), notes, inputs, fields };
    for (line, query) in [
        ("XJOB s IDS 2 a NOTES", jobs(false, false, false)),
        ("XJOB s fields notes IDS 2 a NOTES", jobs(true, false, true)),
        ("XJOB s INPUTS NOTES IDS 2 a NOTES", jobs(true, true, false)),
        ("XINFO JOBS s", RecordQuery::Summary),
        ("XINFO JOBS s blocked", RecordQuery::List { list: JobList::Blocked, from: None, count: 100 }),
        (
            "XINFO JOBS s ENDED COUNT 3 FROM 4-5",
            RecordQuery::List { list: JobList::Ended, from: Some((4, 5)), count: 3 },
        ),
    ] {
        assert_eq!(read(line), Query::Delivery(DeliveryQuery::Records { key: "s".into(), query }), "{line}");
    }
}

#[test]
fn the_retention_of_records_is_set_together_with_the_other_options() {
    let others =
        "IDMP-DURATION 1 IDMP-MAXSIZE 2 RETAIN-MAXLEN 3 RETAIN-DURATION 4 RETAIN-BYTES 5 RETAIN-UNACKED yes";
    let expected = StreamConfig {
        idmp: (Some(1), Some(2)),
        maxlen: Some(3),
        retain_s: Some(4),
        bytes: Some(5),
        unacked: Some(true),
        jobs_duration_s: Some(3600),
        jobs_bytes: Some(7),
    };
    assert_eq!(
        command(&format!("XCFGSET s JOBS-DURATION 1h {others} jobs-bytes 7")),
        RecordCommand::Configure(expected)
    );
}

#[test]
fn only_the_use_of_records_needs_format_level_9() {
    for line in [
        "XSUBMIT s g a FIELDS 1 f v",
        "XCANCEL s IDS 1 a",
        "XCFGSET s JOBS-BYTES 1mb",
        "XSETTLE s g DONE NOTE n v RECEIPTS 1 1-0:1",
    ] {
        assert_eq!(write(line).format(), Format::Level9, "{line}");
    }
    assert_eq!(write("XSETTLE s g DONE RECEIPTS 1 1-0:1").format(), Format::Level8);
}

#[test]
fn eachnote_gives_one_note_to_each_receipt() {
    let command = write("XSETTLE s g DONE eachnote n 2 RECEIPTS b RECEIPTS 2 1-0:1 2-0:2");
    let Command::XsettleNoting { notes, .. } = command else { panic!("{command:?}") };
    let expected: Vec<Note> = vec![("n".into(), "RECEIPTS".into()), ("n".into(), "b".into())];
    assert_eq!(notes, expected);
}

#[test]
fn the_text_of_a_note_is_not_a_guard() {
    assert!(!names_guard(&words("XSETTLE s g DONE NOTE GUARD GUARD RECEIPTS 1 1-0:1")));
    assert!(names_guard(&words("XSETTLE s g DONE NOTE n v GUARD RECEIPTS 1 1-0:1")));
}

#[test]
fn each_limit_can_be_reached_but_not_exceeded() {
    let lines = |excess: usize| {
        let (name, ids) =
            ("x".repeat(1024 + excess), format!("{}{}", 10_000 + excess, " a".repeat(10_000 + excess)));
        let (notes, value) = (" NOTE n v".repeat(1000 + excess), "x".repeat(NOTE_BYTES_MAX - 1 + excess));
        [
            (format!("XSUBMIT s g {name} FIELDS 1 f v"), "1 to 1024 bytes"),
            (format!("XSUBMIT s g a UNIQUE {name} FIELDS 1 f v"), "1 to 1024 bytes"),
            (format!("XSUBMIT s g a DEBOUNCE {name} 1 FIELDS 1 f v"), "1 to 1024 bytes"),
            (format!("XSUBMIT s g a AFTER {ids} FIELDS 1 f v"), "at most 10000 inputs"),
            (format!("XCANCEL s IDS {ids}"), "at most 10000 job IDs"),
            (format!("XSUBMIT s g a{notes} FIELDS 1 f v"), "at most 1000 notes"),
            (format!("XSETTLE s g DONE EACHNOTE n 1 {value} RECEIPTS 1 1-0:1"), "EACHNOTE takes at most"),
            (format!("XSETTLE s g DONE NOTE n {value} RECEIPTS 1 1-0:1"), "1048576 bytes in all"),
        ]
    };
    for ((largest, cause), (too_large, _)) in lines(0).into_iter().zip(lines(1)) {
        write(&largest);
        assert!(refused(&too_large).contains(cause), "{too_large:.40}");
    }
}

#[test]
fn mistakes_are_refused_with_the_cause() {
    for (line, cause) in [
        ("XSUBMIT s g FIELDS 1 f v", "the id is missing before 'FIELDS'"),
        ("XSUBMIT s g '' FIELDS 1 f v", "a job ID must have 1 to"),
        ("XSUBMIT s g a FIELDS 2 f v", "that many pairs"),
        ("XSUBMIT s g a FIELDS 9223372036854775807 f v", "that many pairs"),
        ("XSUBMIT s g a FIELDS 1 f v IN 5", "FIELDS comes last"),
        ("XSUBMIT s g a IN 5 FIELDS 0", "a positive count"),
        ("XSUBMIT s g a IN 5 EXPIRE 5", "FIELDS comes last"),
        ("XSUBMIT s g a IN 5 AT 5 FIELDS 1 f v", "only one IN or AT"),
        ("XSUBMIT s g a IN -1 FIELDS 1 f v", "the time after IN"),
        ("XSUBMIT s g a EXPIRE 0 FIELDS 1 f v", "EXPIRE must be at least 1"),
        ("XSUBMIT s g a UNIQUE n AFTER 0 FIELDS 1 f v", "only one UNIQUE, DEBOUNCE or AFTER"),
        ("XSUBMIT s g a DEBOUNCE n FIELDS 1 f v", "the longest delay of DEBOUNCE"),
        ("XSUBMIT s g a AFTER b FIELDS 1 f v", "AFTER takes a count"),
        ("XSUBMIT s g a AFTER 9 b FIELDS 1 f v", "AFTER takes a count"),
        ("XSUBMIT s g a AFTER 1 b c FIELDS 1 f v", "the count of AFTER"),
        ("XJOB s a", "Usage: XJOB key [NOTES]"),
        ("XJOB s IDS 1 a NOTES", "IDS comes last"),
        ("XJOB s UNIQUE 2 a", "UNIQUE or DEBOUNCE comes last"),
        ("XCANCEL s IDS 2 a", "that many job IDs"),
        ("XSETTLE s g DONE NOTE n v RECEIPTS 2 1-0:1 2-0:2", "NOTE needs exactly one receipt"),
        ("XSETTLE s g DONE EACHNOTE n 1 v RECEIPTS 2 1-0:1 2-0:2", "one value for each receipt"),
        ("XSETTLE s g DONE EACHNOTE n 9 v RECEIPTS 1 1-0:1", "one value for each receipt"),
        ("XSETTLE s g DONE EACHNOTE n 1 v NOTE m v RECEIPTS 1 1-0:1", "cannot be combined"),
        ("XINFO JOBS s DONE", "SCHEDULED|BLOCKED|ENDED"),
        ("XINFO JOBS s ENDED FROM a", "invalid cursor"),
        ("XINFO JOBS s ENDED COUNT 10001", "between 1 and 10000"),
        ("XCFGSET s JOBS-DURATION 0", "JOBS-DURATION must be between 1 and"),
        ("XCFGSET s JOBS-BYTES -1", "JOBS-BYTES must be between 1 and"),
        ("XCFGSET s JOBS-BYTES", "Usage: XCFGSET"),
    ] {
        let error = refused(line);
        assert!(error.starts_with("ERR ") && error.contains(cause), "{line}: {error}");
    }
}

#[test]
fn only_a_take_with_the_new_rules_for_retries_needs_level_10() {
    for (options, format) in [
        ("RETRIES first", Format::Level8),
        ("RETRIES FIRST SUSPECTS 1", Format::Level9),
        ("retries alternate", Format::Level10),
        ("RETRIES ALTERNATE AHEAD 3", Format::Level10),
        ("SUSPECTS 1 TOGETHER 8", Format::Level10),
        ("TASKS 0", Format::Level10),
        ("TASKS 2 COUNT mail COUNT 3", Format::Level10),
    ] {
        assert_eq!(write(&format!("XTAKE s g c {options}")).format(), format, "{options}");
    }
}

#[test]
fn only_a_settlement_with_terms_needs_level_10() {
    for (options, format) in [
        ("FAIL TOGETHER 1", Format::Level8),
        ("FAIL TOGETHER 2", Format::Level10),
        ("GUARD FAIL ATTEMPTS 3", Format::Level10),
        ("UNSTARTED TASK mail", Format::Level10),
        ("SILENT DELAY 5 TOGETHER 100 NOTE a b", Format::Level10),
    ] {
        assert_eq!(write(&format!("XSETTLE s g {options} RECEIPTS 1 1-1:1")).format(), format, "{options}");
    }
}
