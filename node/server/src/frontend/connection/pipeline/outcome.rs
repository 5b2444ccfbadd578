//! Interprets a shard's result: the command has either finished, or has to be sent again.

use crate::client::{Client, Kind};
use crate::routing::forward::lane::Ended;
use crate::routing::redirect::{NO_LEADER, Redirect};
use crate::session::Written;
use weir_cluster::ShardId;
use weir_command::error;
use weir_command::errors::{BUSY, DISK_FULL, UNKNOWN};
use weir_shard::{Answer, Pipelined};
use weir_stream::{Query, Refusal, Reply, Slot};

/// The result of a finished command.
pub(crate) struct Done {
    pub(crate) reply: Reply,
    /// The shard could not report whether it has applied the command. A handler's own UNKNOWN reply does not set this.
    pub(crate) is_unknown: bool,
    /// The command is a forwarded write that the cluster could not serve, or whose outcome is unknown.
    pub(crate) is_failed_write: bool,
    /// The shard and log index of a write, for WAIT. The index is `None` if the outcome is unknown.
    pub(crate) written: Option<(ShardId, Option<u64>)>,
    /// The same for a command that wrote to several shards.
    pub(crate) written_more: Written,
}

impl Done {
    pub(crate) fn reply(reply: Reply) -> Self {
        Done {
            reply,
            is_unknown: false,
            is_failed_write: false,
            written: None,
            written_more: Written::default(),
        }
    }

    fn unknown() -> Self {
        Done { is_unknown: true, ..Done::reply(error(UNKNOWN)) }
    }
}

/// Why a request has to be sent again.
#[derive(Debug)]
pub(super) enum Unsettled {
    /// The replica does not lead the shard or own this slot, and did not execute the request.
    Moved(Slot),
    /// The shard postponed the request until the connection has taken the replies before it.
    Later(Box<Pipelined>),
    /// The slot of a blocked read is migrating. This query continues the read at the new owner.
    Resume(Box<Query>),
}

/// Converts a shard's `answer` into the command's result, or into the reason for a retry. `writes` is true for a write.
pub(super) fn settle(answer: Answer, shard: ShardId, slot: Slot, writes: bool) -> Result<Done, Unsettled> {
    match answer {
        Answer::Reply { reply: Reply::Error(Refusal::NotOwned(slot)), .. } => Err(Unsettled::Moved(slot)),
        Answer::Later(query) => Err(Unsettled::Later(Box::new(Pipelined::Read(*query)))),
        Answer::Returned(task) => Err(Unsettled::Later(task)),
        Answer::Resume(query) => Err(Unsettled::Resume(query)),
        Answer::Reply { reply, index } => {
            Ok(Done { written: (index > 0).then_some((shard, Some(index))), ..Done::reply(reply) })
        }
        Answer::Moved => Err(Unsettled::Moved(slot)),
        Answer::Busy => Ok(Done::reply(error(BUSY))),
        Answer::Unknown => Ok(Done { written: writes.then_some((shard, None)), ..Done::unknown() }),
        Answer::OutOfSpace => Ok(Done::reply(error(DISK_FULL))),
        Answer::TooLarge => Ok(Done::reply(error("ERR the command is larger than a log entry can be"))),
    }
}

/// Like [`settle`] for a forwarded command, which the forwarding queue has already retried. `ended` is `None` if the queue
/// stopped before the command finished.
pub(super) fn settle_forwarded(ended: Option<Ended>, slot: Slot, writes: bool) -> Done {
    let Some(Ended { shard, answer, failure, .. }) = ended else { return Done::unknown() };
    let done =
        settle(answer, shard, slot, writes).unwrap_or_else(|_| Done::reply(error(NO_LEADER.to_string())));
    Done { is_failed_write: failure.is_some(), ..done }
}

/// The error reply for `redirect`. Its text depends on the port that `client` is connected to.
pub(crate) fn redirect_reply(redirect: &Redirect, client: &Client) -> Reply {
    error(if client.kind == Kind::Whole {
        redirect.plain_line()
    } else {
        redirect.line(client.kind == Kind::Tls)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shard_result_maps_to_a_reply_or_a_retry() {
        let settle = |answer, writes| settle(answer, ShardId(0), Slot(7), writes);
        let ended = |done: Done| (done.reply, done.written);
        let moved = |left| if let Unsettled::Moved(slot) = left { slot } else { panic!("{left:?}") };
        let settled = |answer| settle(answer, true).map(ended).map_err(moved);
        assert_eq!(settled(Answer::Moved), Err(Slot(7)));
        let refused = Reply::Error(Refusal::NotOwned(Slot(9)));
        assert_eq!(settled(Answer::Reply { reply: refused, index: 3 }), Err(Slot(9)));
        assert_eq!(
            settled(Answer::Reply { reply: Reply::Ok, index: 3 }),
            Ok((Reply::Ok, Some((ShardId(0), Some(3)))))
        );
        assert_eq!(settled(Answer::Reply { reply: Reply::Ok, index: 0 }), Ok((Reply::Ok, None)));
        let unknown = "UNKNOWN the command may or may not have been applied";
        assert_eq!(settled(Answer::Unknown), Ok((error(unknown), Some((ShardId(0), None)))));
        assert_eq!(
            settle(Answer::Unknown, false).map(ended).map_err(moved),
            Ok((error(unknown), None)),
            "a read"
        );
    }
}
