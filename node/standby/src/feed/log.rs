//! Logs the steps of a feed in the standby's shard.

use crate::context::Context;
use crate::error::Error;
use crate::planted;
use crate::protocol::Part;
use weir_env::in_place_if_large;
use weir_shard::{Answer, ShardHandle};
use weir_stream::transfer::{self, Arrival, Fragment, HistoryStep, RoundEnd, SlotSet, StandbyStep, Transfer};
use weir_stream::{Command, Reply, Rule};

/// The shard's side of an open feed.
pub(super) struct Log<'a> {
    context: &'a Context,
    shard: &'a ShardHandle,
    pub(super) number: u64,
    sequence: u64,
    /// Whether the shard keeps a history and publishes each round as a whole, as it does from format level 8
    /// on.
    pub(super) has_history: bool,
    /// The resources that the current round will free.
    pub(super) frees: Frees,
}

/// Whether a round will leave the shard using less memory or disk space than now. Such a round is exempt from
/// the limit on that resource, because only a round can delete data from a standby.
#[derive(Default, Clone, Copy)]
pub(super) struct Frees {
    pub(super) memory: bool,
    pub(super) disk: bool,
}

impl<'a> Log<'a> {
    /// Opens a feed for `slots`. Fails unless the shard is following the primary and its role has this
    /// `epoch`.
    pub(super) async fn open(
        context: &'a Context,
        shard: &'a ShardHandle,
        epoch: u64,
        slots: &SlotSet,
    ) -> Result<Log<'a>, Error> {
        let mut log =
            Log { context, shard, number: 0, sequence: 0, has_history: false, frees: Frees::default() };
        let open = StandbyStep::Open { epoch, ranges: slots.ranges().to_vec() };
        let Reply::Int(number) = log.commit(open).await? else { return Err(Error::Ended) };
        log.number = number.unsigned_abs();
        // Reading this once is enough, because a later switch of the rules ends the feed.
        log.has_history = shard.machine(|machine| machine.rules().has(Rule::StandbyHistory));
        Ok(log)
    }

    /// Stages the changes of a part. With `end`, it then publishes the round.
    pub(super) async fn append(&mut self, part: &Part, end: Option<RoundEnd>) -> Result<(), Error> {
        let decode = |chunk: &bytes::Bytes| in_place_if_large(chunk.len(), || transfer::decode(chunk));
        let chunks: Result<Vec<_>, _> = part.chunks.iter().map(decode).collect();
        let mut chunks = planted::chunks(chunks.map_err(Error::MalformedFragments)?);
        chunks.extend((end.is_some() && chunks.is_empty()).then(Vec::new));
        let count = chunks.len();
        for (at, fragments) in chunks.into_iter().enumerate() {
            self.stage(fragments, part.source, end.filter(|_| at + 1 == count)).await?;
        }
        Ok(())
    }

    pub(super) async fn record(&self, step: HistoryStep) -> Result<(), Error> {
        self.commit(step.into()).await.map(drop)
    }

    async fn stage(
        &mut self,
        fragments: Vec<Fragment>,
        source: Arrival,
        end: Option<RoundEnd>,
    ) -> Result<(), Error> {
        let (node, feed, sequence) = (&self.context.node, self.number, self.sequence);
        if !self.frees.memory
            && fragments.iter().any(Fragment::grows)
            && (node.shards.out_of_memory(&node.settings) || self.shard.is_follower_full())
        {
            return Err(Error::StandbyMemory(self.shard.id()));
        }
        let is_staged = planted::stages_chunk(self.has_history, end.is_some());
        let step = if is_staged {
            StandbyStep::Stage {
                feed,
                sequence,
                fragments,
                frees_disk: self.frees.disk,
                end: end.map(Box::new),
            }
        } else {
            let ends_round = planted::ends_round(end.is_some());
            StandbyStep::Apply {
                feed,
                sequence,
                fragments,
                source: end.map_or(source, |end| end.arrival),
                ends_round,
            }
        };
        self.sequence += 1;
        self.commit(step).await.map(drop)
    }

    async fn commit(&self, step: StandbyStep) -> Result<Reply, Error> {
        match self.shard.write(Command::Transfer(Transfer::Standby(step)), None, None).await {
            Answer::Reply { reply: Reply::Error(refusal), .. } => {
                let cause = Box::new(Error::from_reply(&refusal.to_string()));
                Err(Error::ChangeRefused { shard: self.shard.id(), cause })
            }
            Answer::Reply { reply, .. } => Ok(reply),
            Answer::OutOfSpace => Err(Error::StandbyDiskFull(self.shard.id())),
            Answer::TooLarge => Err(Error::ElementTooLarge(self.shard.id())),
            _ => Err(Error::StandbyUnavailable(self.shard.id())),
        }
    }
}
