//! XSUBMIT, XJOB, XCANCEL and notes: the commands and helpers that their tests share.

mod cancelling;
mod details;
mod endings;
mod holding;
mod notes;
mod reruns;
mod retention;
mod runs;
mod states;

use super::*;

const DAY_MS: u64 = 86_400_000;

/// The arguments of an XSUBMIT without options for the group `g`. The entry has the fields `k x n ID`.
fn job(name: &str) -> Xsubmit {
    let (group, id, fields) = (key("g"), key(name), words(&format!("k x n {name}")));
    Xsubmit { group, id, when: None, expire_ms: None, relation: None, notes: Vec::new(), fields }
}

fn unique(name: &str) -> Xsubmit {
    Xsubmit { relation: Some(JobRelation::Unique(key("name"))), ..job(name) }
}

fn after(name: &str, inputs: &str) -> Xsubmit {
    Xsubmit { relation: Some(JobRelation::After(words(inputs))), ..job(name) }
}

fn delayed(job: Xsubmit, ms: i64) -> Xsubmit {
    Xsubmit { when: Some(ExpireWhen::In(ms)), ..job }
}

fn expiring(job: Xsubmit, ms: u64) -> Xsubmit {
    Xsubmit { expire_ms: Some(ms), ..job }
}

fn note(name: &str, value: &str) -> Vec<Note> {
    vec![(key(name), key(value))]
}

fn retain_jobs(jobs_duration_s: Option<u32>, jobs_bytes: Option<u64>) -> Command {
    write_records(RecordCommand::Configure(StreamConfig {
        jobs_duration_s,
        jobs_bytes,
        ..Default::default()
    }))
}

pub(crate) fn save(saving: Saving) -> Command {
    write_records(RecordCommand::Save(saving))
}

fn write_records(write: RecordCommand) -> Command {
    command(DeliveryCommand::Records { key: key("s"), command: write })
}

pub(crate) fn submit_job(job: Xsubmit) -> Command {
    write_records(RecordCommand::Submit(job))
}

pub(crate) fn cancel_jobs(names: &str) -> Command {
    write_records(RecordCommand::Cancel(words(names)))
}

pub(crate) fn promote_job(name: &str) -> Command {
    write_records(RecordCommand::Promote(key(name)))
}

/// Adds NOTE to an XSETTLE.
pub(crate) fn with_notes(settle: Command, notes: Vec<Note>) -> Command {
    let Command::Xsettle(settle) = settle else { panic!("{settle:?}") };
    Command::XsettleNoting { settle, notes }
}

impl Shard {
    /// An empty [`Shard::with_queue`] at format level 9, with dead letters.
    fn with_records() -> Shard {
        let mut shard = Shard::with_queue(0);
        shard.run(Command::switch_rules(Rules::Level9));
        shard.run(dead_letters());
        shard
    }

    /// Like [`Shard::with_records`], at format level 10.
    fn with_details() -> Shard {
        let mut shard = Shard::with_records();
        shard.run(Command::switch_rules(Rules::Level10));
        shard
    }

    #[track_caller]
    fn add_jobs(&mut self, jobs: impl IntoIterator<Item = Xsubmit>) {
        for job in jobs {
            let reply = self.run(submit_job(job));
            assert!(reply.ends_with(" added]"), "{reply}");
        }
    }

    /// Takes the next job, settles it with a note, and lets the leader move any dead letter.
    #[track_caller]
    fn end_next(&mut self, action: SettleAction) -> JobReceipt {
        let [receipt] = self.receipts("a");
        assert_eq!(self.run(with_notes(failure(action, receipt, "why"), note("result", "1"))), "[ok]");
        self.lead(0);
        receipt
    }

    pub(crate) fn ask_records(&self, query: RecordQuery) -> Reply {
        let query = Query::Delivery(DeliveryQuery::Records { key: key("s"), query });
        let mut reply = self.machine.query_as_logged(self.now_ms, &query);
        reply.read_cold(cold::Access::Load).unwrap();
        reply
    }

    /// For each job, `nil` or the values of those fields of XJOB that are in `names`.
    pub(crate) fn job_fields(&self, jobs: &str, names: &str) -> String {
        let query = RecordQuery::Jobs { ids: words(jobs), notes: true, inputs: true, fields: true };
        let one = |job: &Reply| if matches!(job, Reply::Map(_)) { values(job, names) } else { "nil".into() };
        Vec::from_iter(jobs_of(self.ask_records(query)).iter().map(one)).join(", ")
    }

    fn job_states(&self, jobs: &str) -> String {
        self.job_fields(jobs, "state")
    }

    /// The values of those fields of XINFO JOBS that are in `names`.
    pub(crate) fn job_totals(&self, names: &str) -> String {
        values(&self.ask_records(RecordQuery::Summary), names)
    }
}
