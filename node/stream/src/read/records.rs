//! XJOB and XINFO JOBS.

use super::delivery::map;
use crate::base::varint::strings;
use crate::cold::Found;
use crate::command::{JobList, Key, RecordQuery, Rules};
use crate::machine::Machine;
use crate::reply::{Entries, Refusal, Reply, ReplyMeter, int};
use crate::stream::{Detail, JobRecord, JobState, Part, Phase, Records, Stream};
use alloc::{vec, vec::Vec};
use weir_types::EntryId;

const TOTALS: [&str; 5] = ["total-done", "total-dead", "total-cancelled", "total-expired", "total-dropped"];

impl Machine {
    pub(crate) fn records_at(&self, key: &[u8]) -> Option<&Records> {
        self.keyspace.stream(key).ok()??.records()
    }

    pub(super) fn query_records(
        &self,
        key: &Key,
        query: &RecordQuery,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let (stream, empty) = (self.keyspace.stream(key)?, Records::default());
        let records = stream.and_then(Stream::records).unwrap_or(&empty);
        match query {
            RecordQuery::Jobs { ids, notes, inputs, fields }
            | RecordQuery::Named { names: ids, notes, inputs, fields, .. } => {
                let show = |id: &[u8]| {
                    let record = match query {
                        RecordQuery::Named { is_unique, .. } => records.newest_named(id, *is_unique),
                        _ => records.find(id).map(|(_, record)| record),
                    };
                    let record = record.filter(|_| !meter.is_exceeded())?;
                    let mut pairs = show_job((stream?, records), record, self.rules, meter);
                    pairs.extend(notes.then(|| ("notes", show_notes(records, record, meter))));
                    pairs.extend(inputs.then(|| ("inputs", show_inputs(records, record, meter))));
                    pairs.extend(fields.then(|| match record.is_held() {
                        true => ("fields", show_detail(records, record.detail(Part::Fields), true, meter)),
                        false => ("fields", Reply::NilArray),
                    }));
                    meter.add(2 * pairs.len() * size_of::<Reply>()).then(|| map(pairs))
                };
                Ok(Reply::Array(ids.iter().map(|id| show(id).unwrap_or(Reply::NilArray)).collect()))
            }
            _ if stream.is_none() => Err(Refusal::no_such_key()),
            RecordQuery::Summary => Ok(show_summary(records)),
            RecordQuery::List { list, from, count } => Ok(show_list(records, *list, *from, *count, meter)),
        }
    }
}

/// The state of a job, as clients see it.
pub(crate) fn job_state(stream: &Stream, record: &JobRecord, rules: Rules) -> &'static str {
    match record.head.phase {
        Phase::Held { .. } if record.is_scheduled() => "scheduled",
        Phase::Held { .. } => "blocked",
        Phase::Cancelling => "cancelling",
        Phase::Ended { ending, .. } => ending.name(),
        Phase::Queued | Phase::Expiring | Phase::Alias(_) => {
            let group = stream.groups.get(record.part(Part::Group));
            let pending =
                group.and_then(|group| Some(group.state_of_row(group.pending().get(record.head.entry)?)));
            pending.unwrap_or(JobState::Waiting).name(rules)
        }
    }
}

fn text(value: &[u8], meter: &ReplyMeter) -> Reply {
    meter.bulk(value).unwrap_or(Reply::NilBulk)
}

/// The value of an entry of the detail store. The reply may be cold.
pub(crate) fn stored_value(entry: &Found<'_>) -> Reply {
    let mut list = Entries::new();
    list.push_found(entry);
    list.into_value(false)
}

/// A value of a record. With `is_packed`, the strings in it.
fn show_detail(records: &Records, detail: Detail<'_>, is_packed: bool, meter: &ReplyMeter) -> Reply {
    match detail {
        Detail::Inline(packed) if is_packed => Reply::Array(meter.bulks(strings(packed))),
        Detail::Inline(value) => text(value, meter),
        Detail::Stored(link) => {
            let mut list = Entries::new();
            records.stored(&link).inspect(|entry| _ = meter.push_entry(&mut list, entry));
            list.into_value(is_packed)
        }
    }
}

fn show_job(
    (stream, records): (&Stream, &Records),
    record: &JobRecord,
    rules: Rules,
    meter: &ReplyMeter,
) -> Vec<(&'static str, Reply)> {
    let head = &record.head;
    let group = stream.groups.get(record.part(Part::Group)).filter(|_| record.is_queued());
    let pending_error = group.and_then(|group| group.error_of(head.entry));
    let error = pending_error.map_or_else(|| record.detail(Part::Error), |error| Detail::Inline(error));
    let remaining = if let Phase::Held { remaining, .. } = head.phase { remaining } else { 0 };
    let time = |ms: u64| if ms == 0 { Reply::NilBulk } else { int(ms) };
    vec![
        ("id", text(record.part(Part::Id), meter)),
        ("group", text(record.part(Part::Group), meter)),
        ("state", Reply::Bulk(job_state(stream, record, rules).into())),
        ("entry", if head.entry == EntryId::MIN { Reply::NilBulk } else { Reply::Id(head.entry) }),
        ("attempt", int(head.attempt.into())),
        (
            "error",
            if error.bytes() == 0 { Reply::NilBulk } else { show_detail(records, error, false, meter) },
        ),
        ("remaining", int(remaining.into())),
        ("submitted", time(head.submitted_ms)),
        ("due", time(head.due_ms)),
        ("started", time(head.started_ms)),
        ("ended", time(head.ended_ms)),
        ("expires", time(head.expires_ms)),
        ("after", int(head.input_count.into())),
        ("shrunk", int(matches!(head.phase, Phase::Ended { is_shrunk: true, .. }).into())),
    ]
}

fn show_notes(records: &Records, record: &JobRecord, meter: &ReplyMeter) -> Reply {
    let show = |(name, value)| (text(name, meter), show_detail(records, value, false, meter));
    Reply::Map(record.notes().into_iter().map(show).collect())
}

fn show_inputs(records: &Records, record: &JobRecord, meter: &ReplyMeter) -> Reply {
    let show = |number| match records.get(number) {
        Some(input) => Some(text(input.part(Part::Id), meter)),
        None => meter.add(size_of::<Reply>()).then_some(Reply::NilBulk),
    };
    Reply::Array(record.inputs().map_while(show).collect())
}

fn show_summary(records: &Records) -> Reply {
    let stats = records.stats();
    let counts = [
        ("jobs-duration", records.duration_s().into()),
        ("jobs-bytes", records.bytes_max()),
        ("scheduled", stats.scheduled),
        ("blocked", stats.blocked),
        ("queued", stats.queued),
        ("ended", stats.ended),
        ("bytes", stats.bytes),
    ];
    map(counts
        .into_iter()
        .chain(TOTALS.into_iter().zip(stats.totals))
        .map(|(name, count)| (name, int(count)))
        .collect())
}

fn show_list(
    records: &Records,
    list: JobList,
    from: Option<(u64, u64)>,
    count: u64,
    meter: &ReplyMeter,
) -> Reply {
    let mut jobs = records.list(list, from);
    let page = jobs.by_ref().take(usize::try_from(count).unwrap_or(usize::MAX));
    let ids = meter.bulks(page.map(|(_, record)| record.part(Part::Id)));
    let next =
        jobs.next().map_or(Reply::NilBulk, |((at_ms, number), _)| Reply::Id(EntryId::new(at_ms, number)));
    Reply::Array(vec![next, Reply::Array(ids)])
}
