//! XSUBMIT, XCANCEL, XPROMOTE, and the retention of job records.

use crate::command::{JobRelation, Key, RecordCommand, Saving, StreamConfig, Xsubmit};
use crate::machine::{EventClass, Machine, Unit};
use crate::read::job_state;
use crate::reply::{Refusal, Reply, bulk, int};
use crate::stream::{JobRecord, Part, Stream, Work, merged_notes};
use crate::values::Value;
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// The most records that one [`RecordCommand::Shrink`] or [`RecordCommand::Save`] changes.
const SHRUNK_MAX: usize = 16_384;

impl Machine {
    pub(super) fn apply_to_records(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        command: &RecordCommand,
    ) -> Result<Reply, Refusal> {
        match command {
            RecordCommand::Submit(submit) => self.xsubmit(unit, key, submit),
            RecordCommand::Cancel(ids) => self.xcancel(unit, key, ids),
            RecordCommand::Promote(id) => self.xpromote(unit, key, id),
            RecordCommand::Configure(config) => self.configure_stream(unit, key, config),
            _ if self.records_at(key).is_none() => Ok(int(0)),
            RecordCommand::Shrink(bytes) => {
                let free = |stream: &mut Stream| stream.records_mut().free(*bytes, unit.now_ms, SHRUNK_MAX);
                Ok(int(self.keyspace.change_stream(key, free).unwrap_or(0)))
            }
            RecordCommand::Save(saving) => {
                let save = |stream: &mut Stream| match *saving {
                    Saving::Offload => stream.records_mut().offload(),
                    Saving::DropDetails(bytes) => stream.records_mut().drop_details(bytes, SHRUNK_MAX),
                    Saving::Forget { ends_reruns } => {
                        stream.records_mut().forget(ends_reruns, unit.now_ms, SHRUNK_MAX)
                    }
                };
                Ok(int(self.keyspace.change_stream(key, save).unwrap_or(0)))
            }
            RecordCommand::Release(jobs) => Ok(self.release_jobs(unit, key, jobs)),
        }
    }

    fn xsubmit(&mut self, unit: &mut Unit, key: &Key, submit: &Xsubmit) -> Result<Reply, Refusal> {
        if submit.fields.is_empty() || !submit.fields.len().is_multiple_of(2) {
            return Err(Refusal::wrong_arity("xsubmit"));
        }
        let reply = |id: Reply, outcome| Reply::Array(vec![id, Reply::Simple(outcome)]);
        let stream = self.keyspace.stream(key)?;
        let find = |id: &[u8]| stream?.records()?.find(id);
        if let Some((_, known)) = find(&submit.id) {
            return Ok(reply(bulk(known.part(Part::Id)), "repeat"));
        }
        let mut inputs = Vec::new();
        if let Some(JobRelation::After(ids)) = &submit.relation {
            for id in ids {
                inputs.push(find(id).ok_or_else(|| Refusal::unknown_input(id))?.0);
            }
        }
        let notes = merged_notes(&[], &submit.notes).ok_or_else(Refusal::too_many_notes)?;
        match stream {
            Some(stream) if stream.entries.last_id == EntryId::MAX => return Err(Refusal::xadd_exhausted()),
            Some(_) => {}
            None => _ = self.keyspace.put(key, Value::Stream(unit.new_stream()), None),
        }
        unit.event(EventClass::Stream, "xsubmit", key);
        let merged = self.change_records(unit, key, Work::Changes, |stream, pass| {
            touch(stream);
            let target = stream.submit(submit, &inputs, &notes, pass)?;
            Some(bulk(stream.records()?.get(target)?.part(Part::Id)))
        });
        Ok(unit.reply(|| match merged.flatten() {
            Some(id) => reply(id, "merged"),
            None => reply(Reply::Bulk(submit.id.clone()), "added"),
        }))
    }

    fn xcancel(&mut self, unit: &mut Unit, key: &Key, ids: &[Bytes]) -> Result<Reply, Refusal> {
        let records = self.keyspace.stream(key)?.and_then(Stream::records);
        let found = Vec::from_iter(ids.iter().map(|id| records?.find(id)));
        let may_run = |record: &JobRecord| {
            record.is_held() || record.is_queued() || record.is_skipped() || record.keeps_inputs_for_replay()
        };
        let any_may_run = found.iter().flatten().any(|(_, record)| may_run(record));
        let numbers = Vec::from_iter(found.into_iter().map(|one| Some(one?.0)));
        let rules = self.rules;
        let states = |stream: Option<&Stream>| {
            let state =
                |number: Option<u64>| Some(job_state(stream?, stream?.records()?.get(number?)?, rules));
            Reply::Array(
                numbers.iter().map(|one| state(*one).map_or(Reply::NilBulk, Reply::Simple)).collect(),
            )
        };
        if !any_may_run {
            return Ok(states(self.keyspace.stream(key)?));
        }
        unit.event(EventClass::Stream, "xcancel", key);
        // Dependents are released only afterwards, so those among `ids` never reach the stream.
        let reply = self.change_records(unit, key, Work::Changes, |stream, pass| {
            touch(stream);
            numbers.iter().flatten().for_each(|number| stream.cancel_job(*number, pass));
            states(Some(stream))
        });
        reply.ok_or_else(Refusal::no_such_key)
    }

    fn xpromote(&mut self, unit: &mut Unit, key: &Key, id: &[u8]) -> Result<Reply, Refusal> {
        let now_ms = unit.now_ms;
        let found = self.keyspace.stream(key)?.and_then(Stream::records).and_then(|records| records.find(id));
        let Some((number, _)) =
            found.filter(|(_, record)| record.is_scheduled() && !record.has_expired(now_ms))
        else {
            return Ok(int(0));
        };
        unit.event(EventClass::Stream, "xpromote", key);
        self.change_records(unit, key, Work::Changes, |stream, pass| {
            touch(stream);
            stream.promote_job(number, pass);
        });
        Ok(int(1))
    }

    fn configure_stream(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        config: &StreamConfig,
    ) -> Result<Reply, Refusal> {
        self.xcfgset(unit, key, config.idmp.0, config.idmp.1)?;
        self.set_retention(unit, key, config.unacked, (config.maxlen, config.retain_s, config.bytes));
        self.change_records(unit, key, Work::Changes, |stream, _| {
            stream.records_mut().configure(config.jobs_duration_s, config.jobs_bytes);
        });
        Ok(Reply::Ok)
    }
}

/// Counts as a change of the entries, so that WATCH detects it.
fn touch(stream: &mut Stream) {
    stream.entries.edits = stream.entries.edits.wrapping_add(1);
}
