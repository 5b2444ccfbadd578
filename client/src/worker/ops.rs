//! The requests that a worker sends to the server.

use super::{Config, Taken};
use crate::client::Client;
use crate::command::Cmd;
use crate::commands::{Add, Trim};
use crate::error::{Error, Fate};
use crate::{Entry, EntryId, Nack, PendingEntry, Policy};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use weir_resp::ErrorKind;

/// An idle time that no entry reaches. `CLAIM` with it only adds delivery counts to the reply.
const NEVER_IDLE: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// The number of rows to ask of `XPENDING`, beyond those of the entries that the worker holds.
const PENDING_PAGE: usize = 10_000;
/// How much longer to wait than a read blocks, to detect an unresponsive node. Any entries that it delivered are later
/// recovered by the read's token, or from the pending list.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Removes the consumer `ARGV[2]` if it still has delivery `ARGV[4]` of the entry `ARGV[3]`, so that a delayed call does
/// nothing. It checks the policy, because without one the consumer's entries would be lost.
const REMOVE_CRASHED: &str = "\
local row = redis.call('XPENDING', KEYS[1], ARGV[1], ARGV[3], ARGV[3], 1, ARGV[2])[1]
local policy = redis.call('XINFO', 'POLICY', KEYS[1], ARGV[1]) or {}
for i = 1, #policy, 2 do
  if policy[i] == 'ackwait' and policy[i + 1] > 0 and row and row[4] == tonumber(ARGV[4]) then
    return redis.call('XGROUP', 'DELCONSUMER', KEYS[1], ARGV[1], ARGV[2])
  end
end
return 0";

/// Entries to release, each with the number of the delivery that failed, or `u64::MAX` if that is not known.
pub(super) type Releases = BTreeMap<EntryId, u64>;

/// Creates the group if it does not exist.
pub(super) async fn make_group(client: &Client, config: &Config) -> Result<(), Error> {
    client.ensure_group(&config.stream, &config.group, &[&config.start.text(), "MKSTREAM"]).await
}

/// Reads up to `count` entries with `>`. With `counted`, asks for the delivery counts of a policy's retries.
pub(super) async fn read_new(
    client: Client,
    config: Config,
    count: usize,
    block: Duration,
    counted: bool,
) -> Result<Vec<Taken>, Error> {
    let read = client.xreadgroup(&config.group, &config.consumer).new_of(&config.stream);
    let read = read.count(count as u64).block(block);
    if counted {
        let entries = read.claim(NEVER_IDLE).timeout(READ_TIMEOUT).await?.into_only();
        return Ok(entries.into_iter().map(|read| (read.entry, read.deliveries.saturating_add(1))).collect());
    }
    Ok(read.timeout(READ_TIMEOUT).await?.into_only().into_iter().map(|entry| (entry, 1)).collect())
}

/// Reads the group's policy with whichever command the user may run.
pub(super) async fn read_policy(client: Client, config: Config) -> Result<Option<Policy>, Error> {
    match client.xinfo_policy(&config.stream, &config.group).await {
        Err(Error::Auth(_)) => client.xgroup_policy(&config.stream, &config.group).await,
        info => Ok(info?.map(|info| info.policy)),
    }
}

/// Returns the delivery counts of this consumer's pending entries from the lowest to the highest of `ids`.
async fn owned(
    client: &Client,
    config: &Config,
    ids: impl Iterator<Item = EntryId> + Clone,
) -> Result<BTreeMap<EntryId, u64>, Error> {
    let Some((first, last)) = ids.clone().min().zip(ids.max()) else { return Ok(BTreeMap::new()) };
    let count = PENDING_PAGE.saturating_add(config.prefetch).min(i32::MAX as usize) as u64;
    let pending = client.xpending_entries(&config.stream, &config.group, count);
    let rows = pending.range(first, last).consumer(&config.consumer).await?;
    Ok(rows.into_iter().map(|row| (row.id, row.deliveries)).collect())
}

/// Corrects the delivery counts of entries, as far as the server can be asked.
pub(super) async fn with_counts(client: Client, config: Config, mut entries: Vec<Taken>) -> Vec<Taken> {
    let counts = owned(&client, &config, super::ids_of(&entries).into_iter()).await.unwrap_or_default();
    for (entry, deliveries) in &mut entries {
        *deliveries = counts.get(&entry.id).copied().unwrap_or(*deliveries);
    }
    entries
}

/// Releases entries as failed. It is safe to repeat.
///
/// `XNACK` does not check the owner, so this skips entries that have been released or delivered again since.
pub(super) async fn release(client: Client, config: Config, entries: Releases) -> Result<(), Error> {
    let mut ours = owned(&client, &config, entries.keys().copied()).await?;
    ours.retain(|id, deliveries| entries.get(id).is_some_and(|failed| *deliveries <= *failed));
    if !ours.is_empty() {
        client.xnack(&config.stream, &config.group, Nack::Fail, ours.into_keys()).await?;
    }
    Ok(())
}

/// Releases this consumer's pending entries that are not `held`, or every consumer's if the worker is exclusive.
/// Returns whether there may be more.
pub(super) async fn release_strays(
    client: Client,
    config: Config,
    why: Nack,
    held: BTreeSet<EntryId>,
) -> Result<bool, Error> {
    let mut owners = vec![config.consumer.clone()];
    if config.exclusive {
        let summary = client.xpending(&config.stream, &config.group).await?;
        owners = summary.consumers.into_iter().map(|(name, _)| name).collect();
    }
    let (count, mut more) = (PENDING_PAGE + held.len(), false);
    for owner in owners {
        let rows =
            client.xpending_entries(&config.stream, &config.group, count as u64).consumer(&owner).await?;
        if let Some(row) = rows.first().filter(|_| matches!(why, Nack::Fail) && held.is_empty())
            && remove_crashed(&client, &config, row).await?
        {
            continue;
        }
        more |= rows.len() == count;
        let strays: Vec<EntryId> =
            rows.into_iter().map(|row| row.id).filter(|id| !held.contains(id)).collect();
        if !strays.is_empty() {
            client.xnack(&config.stream, &config.group, why, strays).await?;
        }
    }
    Ok(more)
}

/// Releases all entries of the owner of `row` as suspects, whereas `XNACK` would report a result for them. Returns `false`
/// if the group has no leases, or the user may not do that.
async fn remove_crashed(client: &Client, config: &Config, row: &PendingEntry) -> Result<bool, Error> {
    let cmd = Cmd::write("EVAL").arg(REMOVE_CRASHED).int(1).key(&config.stream).arg(&config.group);
    let cmd = cmd.arg(&row.consumer).arg(row.id.to_string()).int(row.deliveries);
    match client.call::<u64>(cmd).await {
        Ok(released) => Ok(released > 0),
        Err(error) if !error.is_full() && (error.is_passing() || error.fate() == Fate::Unknown) => Err(error),
        Err(error) => {
            tracing::warn!(
                target: "weir_client", %error,
                "cannot mark the jobs of the previous run as suspects; allow +eval +xgroup|delconsumer"
            );
            Ok(false)
        }
    }
}

/// Which pending entries to claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Whose {
    /// This consumer's entries, from a previous run or a lost reply.
    Own,
    /// Any consumer's entries that have been idle for this long.
    Idle(Duration),
}

/// Claims pending entries that the worker does not hold yet. Also returns whether there may be more.
pub(super) async fn take(
    client: Client,
    config: Config,
    whose: Whose,
    count: usize,
    held: BTreeSet<EntryId>,
) -> Result<(Vec<Taken>, bool), Error> {
    let wanted = count + held.len();
    let pending = client.xpending_entries(&config.stream, &config.group, wanted as u64);
    let (rows, min_idle) = match whose {
        Whose::Own => (pending.consumer(&config.consumer).await?, Duration::ZERO),
        Whose::Idle(idle) => (pending.idle(idle).await?, idle),
    };
    let all = rows.len() < wanted;
    let mut fresh: Vec<PendingEntry> = rows.into_iter().filter(|row| !held.contains(&row.id)).collect();
    let more = !all || fresh.len() > count;
    fresh.truncate(count);
    if fresh.is_empty() {
        return Ok((Vec::new(), more));
    }
    let ids: Vec<EntryId> = fresh.iter().map(|row| row.id).collect();
    let entries = client.xclaim(&config.stream, &config.group, &config.consumer, min_idle, ids).await?;
    let deliveries: BTreeMap<EntryId, u64> = fresh.iter().map(|row| (row.id, row.deliveries + 1)).collect();
    let taken = entries.into_iter().map(|entry| {
        let deliveries = deliveries.get(&entry.id).copied().unwrap_or(1);
        (entry, deliveries)
    });
    Ok((taken.collect(), more))
}

/// Acknowledges entries. This is idempotent.
pub(super) async fn ack(client: Client, config: Config, ids: Vec<EntryId>) -> Result<(), Error> {
    let mut cmd = Cmd::write("XACK").key(&config.stream).arg(&config.group).idempotent();
    ids.iter().for_each(|id| {
        cmd.args.push_id(*id);
    });
    client.call::<()>(cmd).await
}

/// Renews the lease on entries. If `doubtful` is set, checks ownership first and returns the entries
/// that were lost.
pub(super) async fn renew(
    client: Client,
    config: Config,
    ids: Vec<EntryId>,
    doubtful: bool,
) -> Result<Vec<EntryId>, Error> {
    let (ours, lost) = if doubtful {
        let own = owned(&client, &config, ids.iter().copied()).await?;
        ids.into_iter().partition(|id| own.contains_key(id))
    } else {
        (ids, Vec::new())
    };
    if !ours.is_empty() {
        let cmd = Cmd::write("XCLAIM").key(&config.stream).arg(&config.group).arg(&config.consumer).int(0);
        let mut cmd = cmd.idempotent();
        ours.iter().for_each(|id| {
            cmd.args.push_id(*id);
        });
        client.call::<Vec<EntryId>>(cmd.arg("JUSTID")).timeout(config.lease / 3).await?;
    }
    Ok(lost)
}

/// Redelivers an entry to this consumer, incrementing its delivery count. Returns `None` if it was deleted.
pub(super) async fn deliver_again(
    client: Client,
    config: Config,
    id: EntryId,
) -> Result<Option<Entry>, Error> {
    let claimed =
        client.xclaim(&config.stream, &config.group, &config.consumer, Duration::ZERO, [id]).await?;
    Ok(claimed.into_iter().next())
}

/// Copies an entry to the dead-letter stream, then acknowledges it.
///
/// In this order, a crash cannot lose the entry. The copy has an idempotency ID, so a retry within the
/// deduplication window does not duplicate it.
pub(super) async fn dead_letter(
    client: Client,
    config: Config,
    dead_letters: Bytes,
    entry: Entry,
    deliveries: u64,
    reason: String,
) -> Result<(), Error> {
    let mut add = Add::fields(entry.fields.iter().map(|(name, value)| (name, value)));
    for (name, value) in [
        ("dead-stream", config.stream.as_ref()),
        ("dead-group", config.group.as_ref()),
        ("dead-id", entry.id.to_string().as_bytes()),
        ("dead-deliveries", deliveries.to_string().as_bytes()),
        ("dead-reason", reason.as_bytes()),
    ] {
        add = add.field(name, value);
    }
    if config.dead_letters_max < u64::MAX {
        add.trim = Some(Trim::MaxLenApprox(config.dead_letters_max));
    }
    add.idmp = Some((
        [b"dead:", config.group.as_ref()].concat(),
        [config.stream.as_ref(), b":", entry.id.to_string().as_bytes()].concat(),
    ));
    match client.call::<EntryId>(add.cmd(&dead_letters).idempotent()).await {
        Ok(_) => {}
        // A server without IDMP support parses that word as an entry ID, so retry without it.
        Err(Error::Server(error)) if error.kind() == ErrorKind::InvalidId => {
            add.idmp = None;
            client.call::<EntryId>(add.cmd(&dead_letters)).await?;
        }
        Err(error) => return Err(error),
    }
    cancel_record(&client, &config, entry.id).await?;
    ack(client, config, vec![entry.id]).await
}

/// Cancels a failed job if it has a record, which its acknowledgement would otherwise end as `done`.
async fn cancel_record(client: &Client, config: &Config, id: EntryId) -> Result<(), Error> {
    let result = match client.xinfo_entry(&config.stream, &config.group, id).await.map(|info| info.record_id)
    {
        Ok(Some(record_id)) => client.xcancel(&config.stream, [record_id]).await.map(drop),
        other => other.map(drop),
    };
    match result {
        Err(error) if error.is_passing() || error.fate() == Fate::Unknown => Err(error),
        // The server or the user may lack these commands.
        _ => Ok(()),
    }
}
