//! Each kind of command gives the same replies whether the entries are in memory or on disk.

use super::{SMALL_FILES, append, number, start_uncached, total};
use anyhow::Result;
use weir_harness::connection::{Connection, show};
use weir_harness::testing::{PATIENCE, ask, ask_value, connect, script, start};
use weir_resp::Value;

/// `%` stands for a hash tag. No command may fail.
const COMMANDS: &str = "
    XRANGE %s - +; XRANGE %s (17-1 33 COUNT 9; XREVRANGE %s + -; XREVRANGE %s 200 - COUNT 11; XLEN %s
    XREAD COUNT 7 STREAMS %s %restored 50 0; XREAD BLOCK 1000 COUNT 2 STREAMS %s 0; XINFO STREAM %s
    XGROUP CREATE %s g 0; XREADGROUP GROUP g ann COUNT 90 STREAMS %s >; XREADGROUP GROUP g cat COUNT 5 NOACK STREAMS %s >
    XACK %s g 2-1 40-1; XREADGROUP GROUP g ann COUNT 50 STREAMS %s 0; XPENDING %s g
    XCLAIM %s g bob 0 3-1 77-1 40-1; XCLAIM %s g bob 0 150-1 FORCE; XCLAIM %s g bob 0 5-1 JUSTID
    XDEL %s 1-1 6-1 7-1 8-1 9-1 10-1 11-1 12-1 200-1 200-1 999-1; XDELEX %s DELREF IDS 2 20-1 21-1
    XACKDEL %s g ACKED IDS 2 30-1 31-1; XREADGROUP GROUP g ann COUNT 20 STREAMS %s 0
    XAUTOCLAIM %s g dan 0 0 COUNT 25; XINFO GROUPS %s; XINFO STREAM %s FULL COUNT 0
    COPY %s %copy; RENAME %restored %renamed; XTRIM %s MAXLEN 370; XTRIM %s MINID 63; XTRIM %s MAXLEN ~ 300
    XADD %s MINID 110 500-1 v new; XTRIM %copy MINID 50 ACKED; XTRIM %copy MINID 70 DELREF; XSETID %s 600-1
    MULTI; XRANGE %s 120 125; XDEL %s 121-1; XRANGE %s 120 125; XREADGROUP GROUP g eve COUNT 30 STREAMS %s >
    XTRIM %s MINID 131; COPY %s %gone; XREVRANGE %gone 300 - COUNT 9; DEL %gone; EXEC
    XINFO STREAM %s FULL COUNT 0; XINFO STREAM %copy FULL COUNT 0; XRANGE %renamed - +";

/// Each reads entries of `KEYS[1]`, and then writes what it has read to `KEYS[2]`.
const SCRIPTS: [&str; 2] = [
    "for _, entry in ipairs(redis.call('XRANGE', KEYS[1], 140, 170)) do
        redis.call('XADD', KEYS[2], entry[1], 'sha', redis.sha1hex(entry[2][2]))
        redis.call('XDEL', KEYS[1], entry[1])
    end
    return redis.call('XRANGE', KEYS[1], 135, 175)",
    "local read = redis.call('XREADGROUP', 'GROUP', 'g', 'fay', 'COUNT', 60, 'STREAMS', KEYS[1], '>')[1][2]
    redis.call('XTRIM', KEYS[1], 'MINID', read[#read][1])
    local first = redis.call('XRANGE', KEYS[1], '-', '+', 'COUNT', 1)[1]
    redis.call('XADD', KEYS[2], first[1], 'v', read[1][2][2] .. first[2][2])
    return #redis.call('DUMP', KEYS[1]) > 100000",
];

/// Shows a reply without its times.
fn timeless(reply: &Value) -> String {
    match reply {
        Value::Int(ms) if *ms > 1_000_000_000_000 => "time".into(),
        Value::Array(items) => format!("[{}]", items.iter().map(timeless).collect::<Vec<_>>().join(", ")),
        Value::Error(_) => panic!("{}", show(reply)),
        other => show(other),
    }
}

async fn assert_same(clients: &mut [Connection; 2], command: &[&str]) -> Result<()> {
    let cold = timeless(&clients[0].call(command, PATIENCE).await?);
    let warm = timeless(&clients[1].call(command, PATIENCE).await?);
    let same = cold.bytes().zip(warm.bytes()).take_while(|(a, b)| a == b).count().saturating_sub(60);
    assert!(cold == warm, "{command:?}\ncold: {:.200}\nwarm: {:.200}", &cold[same..], &warm[same..]);
    Ok(())
}

#[tokio::test]
async fn commands_reply_the_same_from_disk_as_from_memory() -> Result<()> {
    let arguments = format!("--shards 1 {SMALL_FILES}");
    let (cold, warm) = tokio::join!(start_uncached(), start(1, &arguments));
    let mut cold = cold?;
    let mut clients = [connect(&cold, 0).await, connect(&warm, 0).await];
    let mut dumps = Vec::new();
    for client in &mut clients {
        append(client, &["{t}s"], 1..=400).await;
        script(client, "SAVE => OK").await;
        let dump = ask_value(client, "DUMP {t}s").await;
        let restore = [b"RESTORE", &b"{t}restored"[..], b"0", dump.bytes().expect("a payload")];
        assert_eq!(show(&client.call(&restore, PATIENCE).await?), "OK");
        script(client, "SAVE => OK").await;
        dumps.push(dump);
    }
    assert!(dumps[0] == dumps[1], "the payloads of DUMP differ");
    assert!(number(&mut clients[0], "MEMORY USAGE {t}restored DISK").await > 390_000);

    for command in COMMANDS.trim().replace('%', "{t}").split([';', '\n']) {
        assert_same(&mut clients, &command.split_whitespace().collect::<Vec<_>>()).await?;
    }
    for source in SCRIPTS {
        assert_same(&mut clients, &["EVAL", source, "2", "{t}s", "{t}out"]).await?;
    }
    assert!(total(&cold, 0, "weir_block_reads_total").await > 200);
    assert_eq!(total(&warm, 0, "weir_block_files").await, 0);

    // The first start replays the log over cold entries, and the second reads the changed extents from a snapshot.
    for _ in 0..2 {
        cold.kill(0).await?;
        cold.start_node(0).await?;
        clients[0] = connect(&cold, 0).await;
        for key in ["{t}s", "{t}copy", "{t}renamed", "{t}out"] {
            assert_same(&mut clients, &["XINFO", "STREAM", key, "FULL", "COUNT", "0"]).await?;
        }
        assert_eq!(ask(&mut clients[0], "SAVE").await, "OK");
    }
    Ok(())
}
