//! Jobs with records: the commands and helpers for the tests of their memory and their copies.

mod budget;
mod carriers;
mod fan_outs;

use super::*;

/// XSETTLE with the note `result`.
pub(super) fn with_result(settle: Xsettle, result: &str) -> Command {
    Command::XsettleNoting { settle: Box::new(settle), notes: vec![(key("result"), key(result))] }
}

/// The arguments of an XSUBMIT without options, for the group `g`.
pub(super) fn submitting(job: &str) -> Xsubmit {
    let (group, id, fields) = (key("g"), key(job), words("k x"));
    Xsubmit { group, id, when: None, expire_ms: None, relation: None, notes: Vec::new(), fields }
}

pub(super) fn xsubmit(job: Xsubmit) -> Command {
    on_records(RecordCommand::Submit(job))
}

pub(super) fn on_records(write: RecordCommand) -> Command {
    command(DeliveryCommand::Records { key: key("s"), command: write })
}

impl Shard {
    /// An empty queue at format level 9.
    fn for_records() -> Shard {
        let mut shard = Shard::with_queue(0);
        shard.run(Command::switch_rules(Rules::Level9));
        shard
    }

    /// The values of those fields of XJOB that are in `names`, or `nil`.
    fn record_fields(&self, job: &str, names: &str) -> String {
        let query = RecordQuery::Jobs { ids: words(job), notes: true, inputs: true, fields: true };
        match &jobs_of(self.ask_records(query))[0] {
            map @ Reply::Map(_) => values(map, names),
            _ => "nil".into(),
        }
    }
}
