//! Bugs in job records. They affect bare commands and transactions, and leave scripts alone.

use super::inspect::groups_of;
use bytes::Bytes;
use weir_env::planted::{Bug, planted};
use weir_stream::delivery::{
    DeliveryCommand, DeliveryQuery, JobList, JobRelation, RecordCommand, RecordQuery, Xsettle, Xsubmit,
};
use weir_stream::{AddId, Command, Key, Machine, Op, Query, Reply, Stamp, Xadd};

pub(super) const BUGS: [Bug; 7] = [
    Bug::DeletedJobIsDone,
    Bug::CommitAfterCancel,
    Bug::NameOutlivesJob,
    Bug::ReleaseEarly,
    Bug::ReleaseTwice,
    Bug::CancelSkipsDropped,
    Bug::NoAdoption,
];

/// No query returns a job's unique name, so the bug that needs it keeps it in this note.
const NAME_NOTE: &str = "unique";

/// Turns `command` into the one to apply.
pub(super) fn alter(machine: &mut Machine, stamp: Stamp, command: &mut Command) {
    match command {
        Command::Exec(ops) => {
            for op in ops {
                if let Op::Command(inner) = op {
                    alter(machine, stamp, inner);
                }
            }
        }
        Command::Xdel { key, ids } | Command::Xdelex { key, ids, .. } if planted(Bug::DeletedJobIsDone) => {
            for group in groups_of(machine, key) {
                let ids = ids.iter().map(|id| Bytes::from(id.to_string())).collect();
                machine.apply(stamp, &Command::Xack { key: key.clone(), group, ids }, false);
            }
        }
        Command::Xsettle(settle) | Command::XsettleNoting { settle, .. }
            if planted(Bug::CommitAfterCancel) =>
        {
            let is_cancelling = state_of(machine, settle).is_some_and(|state| state == "cancelling");
            settle.guard &= !is_cancelling;
        }
        Command::Delivery(delivery) => match &mut **delivery {
            DeliveryCommand::Records { key, command: RecordCommand::Submit(submit) } => {
                alter_submission(machine, stamp, key, submit);
            }
            DeliveryCommand::Records { key, command: RecordCommand::Cancel(ids) }
                if planted(Bug::CancelSkipsDropped) =>
            {
                let state = |id: &Bytes| text(field(record(machine, key, id.clone())?, "state")?);
                ids.retain(|id| state(id).is_none_or(|state| state != "dropped"));
            }
            _ => {}
        },
        _ => {}
    }
}

fn alter_submission(machine: &mut Machine, stamp: Stamp, key: &Key, submit: &mut Xsubmit) {
    if planted(Bug::NoAdoption) && submit.group == "workers" {
        submit.group = "nobody".into();
    }
    match &mut submit.relation {
        Some(JobRelation::Unique(name)) if planted(Bug::NameOutlivesJob) => {
            submit.notes.push((NAME_NOTE.into(), name.clone()));
        }
        None if planted(Bug::NameOutlivesJob) => {
            submit.relation = last_freed_name(machine, key).map(JobRelation::Unique);
        }
        Some(JobRelation::After(inputs)) if planted(Bug::ReleaseEarly) => inputs.truncate(1),
        Some(JobRelation::After(_))
            if planted(Bug::ReleaseTwice) && record(machine, key, submit.id.clone()).is_some() =>
        {
            let fields = submit.fields.clone();
            let add = Xadd { key: key.clone(), no_mkstream: true, trim: None, id: AddId::Auto, fields };
            machine.apply(stamp, &Command::Xadd(add), false);
        }
        _ => {}
    }
}

/// The state of the first job that `settle` names.
fn state_of(machine: &Machine, settle: &Xsettle) -> Option<Bytes> {
    let (key, group, id) = (settle.key.clone(), settle.group.clone(), settle.receipts.first()?.id);
    let job = text(field(read(machine, DeliveryQuery::Entry { key, group, id }), "job")?)?;
    text(field(record(machine, &settle.key, job)?, "state")?)
}

/// The unique name of the job that ended last, if it had one.
fn last_freed_name(machine: &Machine, key: &Key) -> Option<Bytes> {
    let query = RecordQuery::List { list: JobList::Ended, from: None, count: 1 };
    let ids = last(read(machine, DeliveryQuery::Records { key: key.clone(), query }))?;
    let notes = field(record(machine, key, text(last(ids)?)?)?, "notes")?;
    text(field(notes, NAME_NOTE)?)
}

fn record(machine: &Machine, key: &Key, id: Bytes) -> Option<Reply> {
    let query = RecordQuery::Jobs { ids: vec![id], notes: true, inputs: false, fields: false };
    last(read(machine, DeliveryQuery::Records { key: key.clone(), query }))
        .filter(|job| matches!(job, Reply::Map(_)))
}

fn read(machine: &Machine, query: DeliveryQuery) -> Reply {
    machine.query_as_logged(machine.last_stamp_ms(), &Query::Delivery(query))
}

fn field(map: Reply, wanted: &str) -> Option<Reply> {
    let Reply::Map(fields) = map else { return None };
    fields.into_iter().find_map(|(name, value)| (text(name)? == wanted).then_some(value))
}

fn last(array: Reply) -> Option<Reply> {
    if let Reply::Array(mut items) = array { items.pop() } else { None }
}

fn text(reply: Reply) -> Option<Bytes> {
    match reply {
        Reply::Bulk(bytes) => Some(bytes),
        Reply::Simple(word) => Some(word.into()),
        _ => None,
    }
}
