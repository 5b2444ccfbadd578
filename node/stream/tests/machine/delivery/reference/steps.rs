//! Random steps for the model, and the commands that they stand for.

use super::model::{
    DEBOUNCE_MS_MAX, GroupStep, Id, JobName, JobStep, Limits, Model, Name, Policy, Selection, Settle, Step,
    Submission, fields, note_value, text,
};
use crate::delivery::jobs::records::{cancel_jobs, promote_job, submit_job, with_notes};
use crate::delivery::jobs::{replay, settling, with_ahead, with_suspects, xsettle, xtake};
use crate::delivery::random::Random;
use crate::delivery::{NO_BOUNDS, command, filter, retain_unacked, set_options, set_quota};
use crate::dump::{dump, restore};
use crate::support::*;
use weir_stream::delivery::{
    Cron, DeliveryCommand, JobReceipt, JobRelation, LimitsChange, Note, PolicyChange, Quota, Rate, Repeat,
    RetryOptions, RetryTerms, SelectionChange, SettleAction, TaskName, Xsettle, Xsubmit,
};
use weir_stream::*;

impl Random {
    /// An entry, an end of the stream, or an ID in the future.
    fn id(&mut self, model: &Model) -> Id {
        let edges = [(0, 0), model.last_id, model.last_id, (model.now + 50, 0)];
        let entries = model.entries.keys().copied().filter(|_| self.below(3) == 0);
        let ids = Vec::from_iter(entries.chain(edges));
        self.pick(&ids)
    }

    fn pending(&mut self, model: &Model, group: Name) -> Id {
        let group = &model.groups[group];
        let ids =
            Vec::from_iter(group.pending.keys().chain(&group.flow.dead).copied().chain([self.id(model)]));
        self.pick(&ids)
    }

    /// Time passes in multiples of 10 ms, which is how often the server checks these values of CONSUMERTTL at most.
    pub(super) fn step(&mut self, model: &Model) -> Step {
        let (group, token) = (self.pick(&["g", "g", "h", "i"]), self.pick(&["x", "y", "z"]));
        match self.below(100) {
            0..12 => Step::Wait(self.pick(&[10, 10, 10, 20, 20, 30, 50, 100, 250, 310])),
            12..26 => Step::Add,
            26 | 27 => Step::Delete(self.id(model)),
            28 => Step::Trim(self.below(12)),
            29 => Step::SetLastId(self.id(model)),
            30 | 31 => Step::RetainUnacked(self.below(3) > 0),
            32 => Step::Retain { length: self.pick(&[0, 0, 8]), seconds: self.below(2) },
            33..37 => {
                Step::Schedule { token, delay: self.pick(&[0, 9, 10, 200]), replace: self.below(3) == 0 }
            }
            37 => Step::Cancel(token),
            38 => Step::Destroy(group),
            39 if self.below(3) == 0 => Step::Restore,
            39 => Step::AddOnce(self.below(4)),
            40 | 41 => Step::Create(group, self.id(model)),
            42 if self.below(2) == 0 => Step::Jump(self.pick(&[20, 100])),
            42 => Step::Series {
                token,
                every: self.pick(&[70, 95, 400]),
                cron: self.below(2) == 0,
                no_overlap: model.is_level9 && self.below(4) > 0,
            },
            _ if model.groups.contains_key(group) => Step::In(group, self.group_step(model, group)),
            _ => self.step(model),
        }
    }

    fn group_step(&mut self, model: &Model, group: Name) -> GroupStep {
        let consumer = self.pick(&["a", "a", "b", "c"]);
        let key = self.pick(&[None, Some("0"), Some("1"), Some("2")]);
        if model.is_level8 && self.below(3) == 0 {
            return GroupStep::Job(self.job_step(model, group, consumer));
        }
        if model.is_level9 && self.below(30) == 0 {
            return GroupStep::SetQuota(self.pick(&[None, None, Some((1, 2)), Some((2, 9)), Some((5, 20))]));
        }
        if model.is_level9 && model.groups[group].policy.is_some() && self.below(40) == 0 {
            return GroupStep::WidenOnly(self.below(3) > 0);
        }
        match self.below(58) {
            0..3 => GroupStep::SetPolicy((self.below(4) > 0).then(|| self.policy(model.is_level8))),
            3 | 4 => GroupStep::SetId(self.id(model)),
            5 | 6 => GroupStep::RemoveConsumer(consumer),
            7..28 => GroupStep::Read { consumer, count: 1 + self.below(5), noack: self.below(8) == 0 },
            28..38 => GroupStep::Ack((0..=self.below(3)).map(|_| self.pending(model, group)).collect()),
            38 | 39 => GroupStep::AckAndDelete(self.pending(model, group)),
            40..47 => {
                GroupStep::Nack(self.pending(model, group), self.pick(&["fail", "fail", "silent", "fatal"]))
            }
            47 => GroupStep::Replay(self.id(model)),
            48..51 => GroupStep::Seen(consumer, model.now - self.pick(&[0, 10, 100])),
            51 => GroupStep::Replay(self.pending(model, group)),
            52 | 53 => GroupStep::Pause { key, ms: self.pick(&[None, Some(9), Some(10), Some(60)]) },
            54 | 55 => GroupStep::Resume(key),
            _ => GroupStep::Claim { consumer, id: self.pending(model, group), last: self.id(model) },
        }
    }

    fn job_step(&mut self, model: &Model, group: Name, consumer: Name) -> JobStep {
        let (has_receipts, token) =
            (!model.groups[group].jobs.issued.is_empty(), self.pick(&[None, Some("t"), Some("u")]));
        let id = if self.below(2) == 0 { self.id(model) } else { self.pending(model, group) };
        match self.below(16) {
            0..6 if has_receipts => JobStep::Settle(self.settle(model, group)),
            6..9 if has_receipts => JobStep::Commit {
                guard: Settle { batch: None, task: None, ..self.settle(model, group) },
                fails: self.below(4) == 0,
            },
            // A replay has the fields of its original. IDs that XSETID could free for another entry are left out.
            9 | 10 if id.0 < model.now || id > model.last_id => {
                JobStep::Replay(id, model.entries.get(&id).map_or(model.steps, |entry| entry.value))
            }
            _ => {
                let suspects =
                    if model.is_level9 { self.pick(&[None, Some(0), Some(0), Some(1)]) } else { None };
                let count = 1 + self.below(4);
                let suspects = suspects.filter(|_| !model.is_level10 || self.below(3) > 0);
                JobStep::Take {
                    consumer,
                    count,
                    token,
                    suspects,
                    ahead: None,
                    retries: self.retry_options(model),
                    tasks: self.tasks(model),
                }
            }
        }
    }

    pub(super) fn retry_options(&mut self, model: &Model) -> RetryOptions {
        match model.is_level10 {
            true => RetryOptions { alternates: self.below(4) > 0, together: self.pick(&[0, 2, 16, 100]) },
            false => RetryOptions::default(),
        }
    }

    pub(super) fn tasks(&mut self, model: &Model) -> Option<Name> {
        if model.is_level10 { self.pick(&[None, Some(""), Some("mail"), Some("resize mail")]) } else { None }
    }

    /// Most of its receipts are live, and the others recent.
    pub(super) fn settle(&mut self, model: &Model, group: Name) -> Settle {
        let jobs = &model.groups[group].jobs;
        let live = Vec::from_iter(jobs.live.keys().copied());
        let recent = &jobs.issued[jobs.issued.len().saturating_sub(8)..];
        let receipts = (0..self.pick(&[1, 1, 2, 3])).map(|_| match live.is_empty() || self.below(4) == 0 {
            true => self.pick(recent),
            false => self.pick(&live),
        });
        let receipts = receipts.collect();
        let action = self.pick(&["done", "done", "fail", "fail", "silent", "fatal", "renew", "renew"]);
        let action = if model.is_level9 && self.below(5) == 0 { "unstarted" } else { action };
        let delay = self.pick(&[None, None, Some(0), Some(9), Some(10), Some(200)]);
        let error = self.pick(&[None, Some("refused"), Some("timeout"), Some("")]);
        let batch = if model.is_level10 { self.pick(&[None, Some(3), Some(40)]) } else { None };
        let (attempts, task) = match model.is_level10 {
            true => (
                self.pick(&[None, None, None, Some(2), Some(3)]),
                self.pick(&[None, None, Some("mail"), Some("resize")]),
            ),
            false => (None, None),
        };
        Settle {
            action,
            attempts: attempts.filter(|_| matches!(action, "fail" | "silent" | "unstarted")),
            task: task.filter(|_| matches!(action, "silent" | "unstarted")),
            batch: batch.filter(|_| matches!(action, "fail" | "silent")),
            delay: delay.filter(|_| matches!(action, "fail" | "silent" | "unstarted")),
            error: error.filter(|_| !matches!(action, "done" | "renew")),
            receipts,
        }
    }

    pub(super) fn policy(&mut self, is_level8: bool) -> Policy {
        Policy {
            ack_wait: self.pick(&[0, 19, 20, 50, 300]),
            backoff: (0..=self.below(3)).map(|_| self.pick(&[0, 0, 9, 10, 40, 400])).collect(),
            max_deliver: self.below(5),
            dead_letter: self.below(3) > 0,
            max_pending: self.pick(&[0, 0, 1, 4]),
            consumer_ttl: self.pick(&[0, 0, 0, 59, 150]),
            limits: self.limits(),
            selection: if is_level8 { self.selection() } else { Selection::default() },
        }
    }

    fn selection(&mut self) -> Selection {
        let priority_field = self.pick(&[None, None, Some("p"), Some("p"), Some("p"), Some("k")]);
        let ratio =
            self.pick(&[None, Some(0), Some(1), Some(2), Some(3)]).filter(|_| priority_field.is_some());
        let filters: [(Name, &[Name]); 4] =
            [("t", &["a*"]), ("t", &["a", "b*"]), ("t", &["*"]), ("k", &["1"])];
        let (field, patterns) = self.pick(&filters);
        Selection { priority_field, ratio, filter: (self.below(3) == 0).then(|| (field, patterns.to_vec())) }
    }

    fn limits(&mut self) -> Limits {
        let rate = self.pick(&[(0, 0), (0, 0), (0, 0), (2, 19), (5, 100)]);
        match self.pick(&[None, None, None, Some("k"), Some("k"), Some("k"), Some("k"), Some("n")]) {
            None => Limits { rate, ..Limits::default() },
            field => {
                let key_rate = self.pick(&[(0, 0), (0, 0), (1, 20), (2, 99)]);
                Limits {
                    field,
                    per_key: self.pick(&[1, 1, 2, 9]),
                    pause_on_dead: self.below(2) == 0,
                    rate,
                    key_rate,
                }
            }
        }
    }
}

fn entry_id((ms, sequence): Id) -> EntryId {
    EntryId::new(ms, sequence)
}

/// The command for the step that `model` has just run.
pub(super) fn command_of(step: &Step, model: &Model, machine: &Machine) -> Command {
    let (s, fields) = (key("s"), fields(model.steps));
    match *step {
        Step::Wait(_) | Step::Jump(_) => Command::ExpireDue { keys: vec![s] },
        Step::Add => xadd("s", "*", &fields),
        Step::Delete(id) => xdel("s", &text(id)),
        Step::Trim(length) => xtrim("s", maxlen(length)),
        Step::SetLastId(id) => {
            Command::Xsetid { key: s, last_id: entry_id(id), entries_added: None, max_deleted_id: None }
        }
        Step::RetainUnacked(enabled) => retain_unacked(s, enabled),
        Step::Retain { length, seconds } => Command::Retain {
            key: s,
            idmp: (None, None),
            maxlen: Some(length),
            retain_s: Some(seconds as u32),
        },
        Step::Schedule { token, delay, replace } => {
            let (token, when, fields) = (key(token), ExpireWhen::In(delay as i64), words(&fields));
            command(match replace {
                true => DeliveryCommand::Reschedule { key: s, token, when, fields },
                false => DeliveryCommand::Schedule { key: s, token, when, fields },
            })
        }
        Step::Series { token, every, cron, no_overlap } => command(DeliveryCommand::ScheduleSeries {
            key: s,
            token: key(token),
            repeat: series_rule(every, cron, no_overlap),
            first_ms: cron.then(|| (model.now + 1).next_multiple_of(every)),
            fields: words(&fields),
            replace: true,
        }),
        Step::Cancel(token) => command(DeliveryCommand::Cancel { key: s, token: key(token) }),
        Step::Create(group, id) => xgroup_create("s", group, &text(id)),
        Step::Destroy(group) => xgroup("s", group, GroupChange::Destroy),
        Step::In(group, ref step) => group_command(group, step, model.steps),
        Step::Submit(ref submission) => submit_command(submission, model.steps),
        Step::PromoteJob(id) => promote_job(&id.to_string()),
        Step::CancelJobs(ref ids) => cancel_jobs(&joined(ids)),
        Step::AddOnce(name) => {
            let id = AddId::Once(Box::new(Idempotent { producer: key("p"), iid: key(&name.to_string()) }));
            Command::Xadd(Xadd {
                key: key("ahead"),
                no_mkstream: false,
                trim: None,
                id,
                fields: words(&fields),
            })
        }
        Step::Upgrade => Command::switch_rules(Rules::Level8),
        Step::UpgradeToLevel9 => Command::switch_rules(Rules::Level9),
        Step::Restore => restore("ahead", &dump(machine, &key("ahead")).unwrap()),
    }
}

fn joined(ids: &[u64]) -> String {
    Vec::from_iter(ids.iter().map(u64::to_string)).join(" ")
}

fn step_note(number: u64) -> Vec<Note> {
    vec![(key("step"), key(&note_value(number)))]
}

fn submit_command(job: &Submission, number: u64) -> Command {
    let relation = match job.name {
        Some(JobName::Unique(name)) => Some(JobRelation::Unique(key(name))),
        Some(JobName::Debounce(name)) => Some(JobRelation::Debounce(key(name), DEBOUNCE_MS_MAX)),
        None => (!job.inputs.is_empty()).then(|| JobRelation::After(words(&joined(&job.inputs)))),
    };
    submit_job(Xsubmit {
        group: key(job.group),
        id: key(&job.id.to_string()),
        when: job.delay.map(|ms| ExpireWhen::In(ms as i64)),
        expire_ms: job.expire,
        relation,
        notes: step_note(number),
        fields: words(&fields(number)),
    })
}

fn settle_command(group: Name, settle: &Settle, guard: bool) -> Command {
    let action = match settle.action {
        "done" => SettleAction::Done,
        "fail" => SettleAction::Fail,
        "fatal" => SettleAction::Fatal,
        "silent" => SettleAction::Silent,
        "unstarted" => SettleAction::Unstarted,
        _ => SettleAction::Renew,
    };
    let task = settle.task.map(|task| TaskName::of(task.as_bytes()));
    let action = action.with(RetryTerms { batch: settle.batch, attempts: settle.attempts, task }).unwrap();
    let receipts =
        Vec::from_iter(settle.receipts.iter().map(|&(id, fence)| JobReceipt { id: entry_id(id), fence }));
    let (group, delay_ms, error) = (key(group), settle.delay, settle.error.map(key));
    xsettle(Xsettle { group, guard, delay_ms, error, ..settling(action, &receipts) })
}

fn job_command(group: Name, step: &JobStep, number: u64) -> Command {
    match *step {
        JobStep::Take { consumer, count, token, suspects, ahead, retries, tasks } => {
            let mut take = with_suspects(xtake(group, consumer, count, token), suspects);
            if let Some(ahead) = ahead {
                take = with_ahead(take, ahead.extra, ahead.run);
            }
            let take = crate::delivery::jobs::with_retries(take, retries);
            tasks.into_iter().fold(take, crate::delivery::jobs::with_tasks)
        }
        JobStep::Settle(ref settle) => settle_command(group, settle, false),
        JobStep::Note(ref settle) => with_notes(
            settle_command(group, settle, false),
            (number..).take(settle.receipts.len()).flat_map(step_note).collect(),
        ),
        JobStep::Commit { ref guard, fails } => {
            let mut commands = vec![settle_command(group, guard, true), xadd("s", "*", &fields(number))];
            commands.extend(fails.then(|| xgroup_create("s", group, "0")));
            exec(commands)
        }
        JobStep::Replay(id, value) => replay(group, &text(id), &fields(value)),
    }
}

fn group_command(group: Name, step: &GroupStep, number: u64) -> Command {
    match *step {
        GroupStep::Job(ref step) => job_command(group, step, number),
        GroupStep::SetQuota(bounds) => {
            let quota = |(failing_keys_pending_max, pending_max)| Quota {
                pending_max,
                failing_keys_pending_max,
                ..NO_BOUNDS
            };
            set_quota(group, bounds.map(quota))
        }
        GroupStep::WidenOnly(is_on) => {
            let options = vec![weir_stream::delivery::PolicyOption::WidenOnly(is_on)];
            command(DeliveryCommand::set_options(key("s"), key(group), options))
        }
        GroupStep::SetPolicy(ref policy) => {
            let policy = policy.as_ref();
            let change = PolicyChange {
                reset: true,
                ack_wait_ms: policy.map(|one| one.ack_wait),
                backoff_ms: policy.map(|one| one.backoff.clone()),
                max_deliver: policy.map(|one| one.max_deliver),
                dead_letter: policy.filter(|one| one.dead_letter).map(|_| key("{s}dead")),
                max_pending: policy.map(|one| one.max_pending),
                consumer_ttl_ms: policy.map(|one| one.consumer_ttl),
            };
            let Policy { limits, selection, .. } = policy.cloned().unwrap_or_default();
            if limits == Limits::default() && selection == Selection::default() {
                return command(DeliveryCommand::SetPolicy { key: key("s"), group: key(group), change });
            }
            let rate = |(count, window_ms)| Some(Rate { count: count as u64, window_ms });
            let limits = LimitsChange {
                key_field: limits.field.map(key),
                per_key: limits.field.map(|_| limits.per_key as u64),
                pause_on_dead: Some(limits.pause_on_dead),
                rate: rate(limits.rate),
                key_rate: rate(limits.key_rate),
            };
            let selection = SelectionChange {
                priority_field: selection.priority_field.map(key),
                priority_ratio: selection.ratio,
                filter: selection.filter.map(|(field, patterns)| filter(field, &patterns.join(" "))),
            };
            set_options(group, change, limits, selection)
        }
        GroupStep::Pause { key: value, ms } => command(DeliveryCommand::Pause {
            key: key("s"),
            group: key(group),
            value: value.map(key),
            for_ms: ms,
        }),
        GroupStep::Resume(value) => {
            command(DeliveryCommand::Resume { key: key("s"), group: key(group), value: value.map(key) })
        }
        GroupStep::SetId(id) => {
            xgroup("s", group, GroupChange::SetId { at: GroupStart::Id(entry_id(id)), entries_read: None })
        }
        GroupStep::Seen(name, at_ms) => {
            command(DeliveryCommand::Seen { key: key("s"), group: key(group), consumer: key(name), at_ms })
        }
        GroupStep::RemoveConsumer(name) => {
            xgroup("s", group, GroupChange::DelConsumer { consumer: key(name) })
        }
        GroupStep::Read { consumer, count, noack } => Command::Xreadgroup(Xreadgroup {
            count: Some(count),
            noack,
            ..xreadgroup_call(group, consumer, "s", ">")
        }),
        GroupStep::Ack(ref ids) => xack("s", group, &Vec::from_iter(ids.iter().copied().map(text)).join(" ")),
        GroupStep::AckAndDelete(id) => {
            Command::Xackdel { key: key("s"), group: key(group), refs: Refs::Acked, ids: words(&text(id)) }
        }
        GroupStep::Nack(id, mode) => {
            let mode = match mode {
                "silent" => NackMode::Silent,
                "fail" => NackMode::Fail,
                _ => NackMode::Fatal,
            };
            Command::Xnack(xnack("s", group, mode, &text(id)))
        }
        GroupStep::Replay(id) => Command::Xnack(Xnack {
            retry_count: Some(0),
            force: true,
            ..xnack("s", group, NackMode::Silent, &text(id))
        }),
        GroupStep::Claim { consumer, id, last } => {
            let claim = xclaim("s", group, consumer, 0, &text(id));
            Command::Xclaim(Xclaim { justid: true, force: true, last_id: Some(entry_id(last)), ..claim })
        }
    }
}

fn series_rule(every: u64, cron: bool, no_overlap: bool) -> Repeat {
    let rule = match cron {
        true => Repeat::Cron(Cron { expression: every.to_string(), zone: "UTC".into() }),
        false => Repeat::Every(every),
    };
    if no_overlap { rule.without_overlap() } else { rule }
}
