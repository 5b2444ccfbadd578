//! The steps of [`ShardHandle::write_tagged`], in the order in which it calls them.

use crate::handle::{Queues, ShardHandle};
use crate::request::chunked_read::Reading;
use crate::request::limits::Charge;
use crate::request::tag::Tag;
use crate::request::{Answer, AnswerSender, Long, Remainder, Submission};
use crate::write::empty_polls;
use weir_env::mark;
use weir_raft::Storage;
use weir_stream::receipt::ReplySource;
use weir_stream::{Command, Cost, DeliveryLimits, Machine};

/// Why a write was not admitted.
pub(super) enum Rejection {
    /// The replica has stopped or is not the leader, or the write was forwarded for another term.
    NotServing,
    /// The write adds data without finishing a job, and disk space is low.
    OutOfSpace,
    /// Too many commands or bytes are waiting for their replies.
    QueueFull,
    /// No majority of the replicas could store the write.
    FilesLost,
}

const FILES_LOST: &str = "MISCONF the data directories of most of this shard's replicas are gone, so writes are refused. \
                          Do not stop any node: take a backup now, and see `weir status`";

impl From<Rejection> for Answer {
    fn from(rejection: Rejection) -> Answer {
        match rejection {
            Rejection::NotServing => Answer::Moved,
            Rejection::OutOfSpace => Answer::OutOfSpace,
            Rejection::QueueFull => Answer::Busy,
            Rejection::FilesLost => Answer::Reply { reply: weir_command::error(FILES_LOST), index: 0 },
        }
    }
}

impl ShardHandle {
    /// Checks leadership, disk space and the queue limits. On success, the write counts towards those limits until the
    /// returned charge is dropped.
    pub(super) fn admit_write<'a>(
        &self,
        queues: Option<&'a Queues>,
        command: &Command,
        cost: Cost,
        tag: Option<Tag>,
    ) -> Result<(&'a Queues, Charge), Rejection> {
        let Some(queues) = queues.filter(|_| self.serves(tag)) else { return Err(Rejection::NotServing) };
        self.check_storage()?;
        if cost.grows()
            && self.0.core.node.space_low()
            && !command.finishes_work()
            && !self.machine(|machine| machine.only_repeats_jobs(command))
        {
            mark!("write refused for disk space");
            return Err(Rejection::OutOfSpace);
        }
        let Some(charge) = self.0.load.charge(cost.weight, &self.0.limits) else {
            self.0.core.metrics.busy.inc();
            mark!("write queue is full");
            return Err(Rejection::QueueFull);
        };
        Ok((queues, charge))
    }

    /// Checks that a committed write would be on the disks of a majority.
    pub(super) fn check_storage(&self) -> Result<(), Rejection> {
        match self.0.group.storage() {
            Storage::Intact => Ok(()),
            // A leader counts itself as a copy, so the write has to wait for its successor.
            Storage::LostHere => Err(Rejection::NotServing),
            Storage::LostByMajority => Err(Rejection::FilesLost),
        }
    }

    /// Stores the next occurrence of each cron rule in `command`. The leader evaluates the rules and logs the times,
    /// because apply must not depend on a node's time zone data.
    pub(super) fn resolve_cron_rules(&self, command: &mut Command) {
        command.plan_series(&|cron| weir_command::cron::next_ms(cron, self.0.core.clock.now_ms()));
    }

    /// Fits the error texts in `command` into the node's memory, which apply must not check itself.
    pub(super) fn note_memory(&self, command: &mut Command) {
        command.note_memory(&|| {
            let budget = self.0.core.budget()?;
            self.machine(|machine| budget.error_room(machine))
        });
    }

    /// Limits how much the group reads in `command` can deliver in one log entry.
    ///
    /// An XREADGROUP that may deliver more than `command-part-max` entries is replaced with its first chunk.
    /// The returned sender starts the other chunks when it gets the reply to that one. Any other group read
    /// gets a MAXSIZE if its reply could be too large. If the write was forwarded, the returned sender also
    /// carries the tag for its receipt.
    pub(super) fn limit_group_reads(
        &self,
        command: &mut Command,
        cost: Cost,
        sender: AnswerSender,
        tag: Option<Tag>,
        queues: &Queues,
    ) -> AnswerSender {
        let part_max = self.0.limits.command_part_max;
        let stats = || *self.0.core.payloads.stats.lock();
        if let Some(reading) =
            Reading::of(command, part_max, |read| self.delivery_limits().max_size(read, &stats()))
        {
            *command = reading.part();
            let mark = tag.map(|tag| (tag, ReplySource::FirstPart(part_max as u64)));
            return sender.with_marks(mark).reading(reading, queues.long.downgrade());
        }
        if cost.deliveries > 0 {
            self.delivery_limits().impose(command, &stats());
        }
        sender.with_marks(tag.map(|tag| (tag, ReplySource::Command)))
    }

    /// Whether `command` has a group read of both new and pending entries whose reply would be too large.
    /// Such a read cannot be cut short, and a reply that delivers new entries must not be dropped, so the
    /// command is rejected before it is logged.
    pub(super) fn reads_too_much_history(&self, command: &Command, cost: Cost) -> bool {
        cost.mixes_history
            && weir_env::in_place(|| self.delivery_limits().refuses(command, &self.machine(Machine::clone)))
    }

    /// Passes the write to the batcher. A blocking command that would find nothing blocks at once instead, without a
    /// log entry.
    pub(super) fn block_or_queue(&self, queues: &Queues, submission: Submission) {
        self.0.core.proposals.workers.submitting(submission, |submission| {
            if let Some(submission) = empty_polls::block(&self.0.core, submission) {
                let _ = queues.writes.send(submission);
            }
        });
    }

    fn delivery_limits(&self) -> DeliveryLimits {
        self.0.core.payloads.cache.delivery_limits(self.0.limits.command_part_max)
    }
}

impl Queues {
    /// Passes a command with more than `command-part-max` IDs to the task that splits it into several log entries.
    pub(super) fn send_chunked(
        &self,
        command: Command,
        sender: AnswerSender,
        charge: Charge,
        tag: Option<Tag>,
    ) {
        let sender = sender.with_marks(tag.map(|tag| (tag, ReplySource::Incomplete)));
        let _ = self.long.send(Long { work: Remainder::Ids(command), sender, _charge: Some(charge) });
    }
}
