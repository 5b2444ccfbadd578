//! Turns a command of Redis' replication stream into writes that Weir accepts from a client, each for one shard.

use super::sync::out_of_sync;
use crate::terminal::key_name;
use crate::transfer::Write;
use anyhow::{Result, anyhow, bail};
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_migration::load::parse_write_in;
use weir_stream::{AddId, ClaimTime, Command, Database, EntryId, ExpireWhen};

/// The time of a write that does not depend on the time. Every deadline is then in the future, so a late follower
/// keeps a key whose TTL Redis went on to extend. Redis sends a DEL for each key that it expires.
const BEFORE_ALL_DEADLINES: u64 = 0;

/// Finds the lane of a key's shard.
pub(super) type Router<'a> = &'a dyn Fn(Database, &[u8]) -> usize;

/// Appends the writes for `args`, which Redis ran at about `time_ms`, with their lanes.
pub(super) fn rewrite(
    database: Database,
    args: Vec<Bytes>,
    time_ms: u64,
    lane_of: Router,
    out: &mut Vec<(usize, Write)>,
) -> Result<()> {
    let (args, record) = match is(&args[0], "XADD") || is(&args[0], "XTRIM") {
        true => match without_replica_options(database, args)? {
            Some(adapted) => adapted,
            None => return Ok(()),
        },
        false => (args, None),
    };
    let command = parse(database, &args)?;
    let mut lanes = command.keys().map(|key| lane_of(database, key));
    let lane = lanes.next().ok_or_else(|| anyhow!("{} names no key", describe(&args)))?;
    // The second key of `CopyTo` is in another database, whose shard the caller has checked.
    if !matches!(command, Command::CopyTo { .. }) && lanes.any(|other| other != lane) {
        let mut parts = split(&args, |key| lane_of(database, key))?.into_iter();
        return parts.try_for_each(|part| rewrite(database, part, time_ms, lane_of, out));
    }
    out.push((lane, Write { database, time_ms: time_for(command.inner(), &args, time_ms), args }));
    // The ID of an entry can be ahead of the clock.
    out.extend(record.map(|record| (lane, Write { time_ms: record.time_ms.min(time_ms), ..record })));
    Ok(())
}

pub(super) fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// The command and its key, without values, which may be secret.
pub(super) fn describe(args: &[Bytes]) -> String {
    let has_subcommand = is(&args[0], "XGROUP") || is(&args[0], "BITOP") || is(&args[0], "MSETEX");
    let shown = if is(&args[0], "EVAL") { 1 } else { 2 + usize::from(has_subcommand) };
    format!("`{}`", args.iter().take(shown).map(|arg| key_name(arg)).collect::<Vec<_>>().join(" "))
}

fn parse(database: Database, args: &[Bytes]) -> Result<Command> {
    parse_write_in(database, args).map_err(|why| match weir_command::table::find(&args[0]) {
        // The application could not run on Weir, however often its data is copied.
        None => anyhow!("cannot apply {}: Weir does not have this command", describe(args)),
        Some(_) => out_of_sync(format!("cannot apply {}: {}", describe(args), key_name(why.as_bytes()))),
    })
}

fn time_for(command: &Command, args: &[Bytes], time_ms: u64) -> u64 {
    match command {
        // A delivery time in the future would be replaced.
        Command::Xclaim(claim) if let ClaimTime::At(at_ms) = claim.delivery_time => at_ms.max(0) as u64,
        // Redis 6.2 replicates relative TTLs.
        Command::Expire { when: ExpireWhen::In(_), .. }
        | Command::Set(weir_stream::Set { expire: Some(ExpireWhen::In(_)), .. })
        | Command::Restore { ends: Some(ExpireWhen::In(_)), .. } => time_ms,
        // Stream commands set no deadlines, but record when consumers were seen.
        _ if args[0][0].eq_ignore_ascii_case(&b'x') => time_ms,
        _ => BEFORE_ALL_DEADLINES,
    }
}

/// Redis accepts from its primary what it refuses from a client: LIMIT with an exact trim, and IDMP with an explicit ID.
/// Removes both, and returns the XIDMPRECORD that stands for the latter. Returns `None` for a duplicate, which
/// Redis replicates with `*` although it added and trimmed nothing.
fn without_replica_options(
    database: Database,
    mut args: Vec<Bytes>,
) -> Result<Option<(Vec<Bytes>, Option<Write>)>> {
    let (mut at, mut idempotent) = (2, Vec::new());
    while let [option, value, ..] = args.get(at..).unwrap_or_default() {
        match &option.to_ascii_uppercase()[..] {
            b"MAXLEN" | b"MINID" => at += if value == "=" || value == "~" { 3 } else { 2 },
            b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED" => at += 1,
            b"LIMIT" => drop(args.drain(at..at + 2)),
            b"IDMPAUTO" => idempotent = args.drain(at..at + 2).collect(),
            b"IDMP" if at + 3 <= args.len() => idempotent = args.drain(at..at + 3).collect(),
            _ => break,
        }
    }
    let Some([id, fields @ ..]) = args.get(at..).filter(|_| !idempotent.is_empty()) else {
        return Ok(Some((args, None)));
    };
    if id == "*" {
        return Ok(None);
    }
    // Parsing computes IDMPAUTO's ID as it will when the producer retries at Weir.
    let retry = [&args[..2], &idempotent, &["*".into()], fields].concat();
    let (Command::Xadd(weir_stream::Xadd { id: AddId::Once(once), .. }), Ok(entry)) =
        (parse(Database::ZERO, &retry)?, EntryId::parse(id, 0))
    else {
        return Err(out_of_sync(format!("cannot apply {}: its ID is invalid", describe(&args))));
    };
    let record = vec!["XIDMPRECORD".into(), args[1].clone(), once.producer, once.iid, id.clone()];
    // In Redis, a record is as old as its entry.
    Ok(Some((args, Some(Write { database, time_ms: entry.ms, args: record }))))
}

/// Divides a command whose keys are in several shards. Redis replicates a conditional one only if it took effect.
fn split(args: &[Bytes], lane_of: impl Fn(&[u8]) -> usize) -> Result<Vec<Vec<Bytes>>> {
    let by_lane = |args: &[Bytes], width| {
        let mut parts = BTreeMap::<_, Vec<Bytes>>::new();
        args.chunks(width)
            .for_each(|item| parts.entry(lane_of(&item[0])).or_default().extend_from_slice(item));
        parts.into_values()
    };
    let named = |name: &'static str, rest: &[Bytes]| [&[Bytes::from(name)], rest].concat();
    Ok(match (&args[0].to_ascii_uppercase()[..], &args[1..]) {
        (b"DEL" | b"UNLINK", keys) => by_lane(keys, 1).map(|keys| named("DEL", &keys)).collect(),
        (b"MSET" | b"MSETNX", pairs) => by_lane(pairs, 2).map(|pairs| named("MSET", &pairs)).collect(),
        (b"MSETEX", [count, rest @ ..]) => {
            // The command has been parsed, so the count is right.
            let (pairs, options) = rest.split_at(2 * weir_stream::parse_u64(count).unwrap_or(0) as usize);
            let options: Vec<_> =
                options.iter().filter(|arg| !is(arg, "NX") && !is(arg, "XX")).cloned().collect();
            let part =
                |pairs: Vec<Bytes>| [&[(pairs.len() / 2).to_string().into()], &pairs[..], &options].concat();
            by_lane(pairs, 2).map(|pairs| named("MSETEX", &part(pairs))).collect()
        }
        (b"SMOVE", [from, to, member]) => {
            vec![named("SREM", &[from.clone(), member.clone()]), named("SADD", &[to.clone(), member.clone()])]
        }
        _ => bail!(
            "cannot apply {}: its keys are in different shards; import into a numbered database, as with \
             --map-db 0=1, or give the keys the same hash tag",
            describe(args)
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys that start with `b` are in lane 1.
    fn rewritten(line: &'static str) -> Result<Vec<String>> {
        let (args, mut out) = (line.split(' ').map(Bytes::from).collect(), Vec::new());
        rewrite(Database::ZERO, args, 500, &|_, key| usize::from(key[0] == b'b'), &mut out)?;
        let show = |(lane, write): (usize, Write)| {
            format!("{lane} @{} {}", write.time_ms, String::from_utf8_lossy(&write.args.join(&b' ')))
        };
        Ok(out.into_iter().map(show).collect())
    }

    #[test]
    fn commands_are_adapted_timed_and_split() {
        for (line, expected) in [
            ("SET a v PXAT 9", &["0 @0 SET a v PXAT 9"][..]),
            ("SET a v PX 9", &["0 @500 SET a v PX 9"]),
            ("XCLAIM a g c 0 1-1 TIME 700 FORCE", &["0 @700 XCLAIM a g c 0 1-1 TIME 700 FORCE"]),
            ("XTRIM a MAXLEN = 7 LIMIT 3", &["0 @500 XTRIM a MAXLEN = 7"]),
            ("XADD a MINID = 1-0 limit 3 5-1 LIMIT 4", &["0 @500 XADD a MINID = 1-0 5-1 LIMIT 4"]),
            ("XADD b IDMP p i 5-1 f v", &["1 @500 XADD b 5-1 f v", "1 @5 XIDMPRECORD b p i 5-1"]),
            ("XADD b IDMP p i 900-1 f v", &["1 @500 XADD b 900-1 f v", "1 @500 XIDMPRECORD b p i 900-1"]),
            ("XADD b IDMP p i * f v", &[]),
            ("XADD b IDMPAUTO p MAXLEN ~ 5 * f v", &[]),
            ("UNLINK b1 a b2", &["0 @0 DEL a", "1 @0 DEL b1 b2"]),
            ("MSETNX a b b a", &["0 @0 MSET a b", "1 @0 MSET b a"]),
            ("MSETEX 2 a 1 b 2 NX PXAT 9", &["0 @0 MSETEX 1 a 1 PXAT 9", "1 @0 MSETEX 1 b 2 PXAT 9"]),
            ("SMOVE a b m", &["0 @0 SREM a m", "1 @0 SADD b m"]),
        ] {
            assert_eq!(rewritten(line).unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn an_error_names_the_key_but_no_value() {
        for (line, cause) in [("RENAME a b", "different shards"), ("JSON.SET a $ secret", "does not have")] {
            let error = rewritten(line).unwrap_err().to_string();
            assert!(error.contains(cause) && error.contains(" a`") && !error.contains("secret"), "{error}");
        }
    }
}
