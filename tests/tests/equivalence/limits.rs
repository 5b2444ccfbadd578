//! The limits of docs/compatibility.md, from both sides and in every context.

use crate::context::{Context, Nodes, Route, TAG, info_field};
use crate::observe::Differences;
use crate::wire::{commands, execute, is_error, large_entry, pipeline, write};
use std::collections::BTreeMap;
use weir_harness::connection::{Connection, show};
use weir_harness::testing::ask;
use weir_resp::Value;

const MIB: usize = 1 << 20;
/// The lowest limit on replies that can be set.
const SMALL_REPLIES: &str = "--shards 2 --client-output-buffer-limit 16mb";

/// Replaces `@` with the hash tag.
fn tagged(text: &str) -> String {
    text.replace('@', TAG)
}

async fn run(context: Context, connection: &mut Connection, command: &str) -> Value {
    context.wrapper.run(connection, &commands(&tagged(command)), &[]).await.remove(0)
}

/// The first words of an error, or the number of elements.
fn summary(reply: &Value) -> String {
    match reply {
        Value::Array(items) => items.len().to_string(),
        other => Vec::from_iter(show(other).split([' ', ':', ',', ';']).take(4)).join(" "),
    }
}

/// The entries in a reply to XREADGROUP for one stream.
fn delivered(reply: &Value) -> &[Value] {
    reply.items().first().map_or(&[], |stream| stream.items()[1].items())
}

/// Creates the stream `@template` with the group `g`, in both databases.
async fn add_template(nodes: &Nodes, entries: usize, bytes: usize) {
    for database in [0, 1] {
        let connection = &mut nodes.connect(Route::Plain(database)).await;
        execute(connection, &vec![large_entry(&tagged("@template"), bytes); entries]).await;
        write(connection, &tagged("XGROUP CREATE @template g 0; XCFGSET @template RETAIN-UNACKED yes; SAVE"))
            .await;
    }
}

#[tokio::test]
async fn a_reply_past_the_limit_is_refused_unless_that_would_lose_data() {
    let (nodes, mut differences) = (Nodes::start(SMALL_REPLIES).await, Differences::default());
    for database in [0, 1] {
        let mut setup =
            commands(&tagged(&format!("SET @text; HSET @hash f; {}", "RPUSH @template;".repeat(19))));
        setup.iter_mut().for_each(|command| command.push(vec![b'x'; MIB]));
        execute(&mut nodes.connect(Route::Plain(database)).await, &setup).await;
    }
    for context in Context::all() {
        let connection = &mut nodes.connect(context.route).await;
        write(connection, &tagged("COPY @template @list REPLACE; HPERSIST @hash FIELDS 1 f")).await;
        for (command, expected) in [
            (format!("MGET{}", " @text".repeat(15)), "15"),
            (format!("MGET{}", " @text".repeat(19)), "-ERR reply too large"),
            (format!("HGETEX @hash EX 3600 FIELDS 19{}", " f".repeat(19)), "-UNKNOWN reply too large"),
            ("LPOP @list 19".to_owned(), "19"),
        ] {
            // Scripts have their own, higher limit.
            let expected =
                if context.wrapper.is_script() && expected.starts_with('-') { "19" } else { expected };
            differences.compare(
                context,
                &command,
                expected,
                &summary(&run(context, connection, &command).await),
            );
        }
        let effects = pipeline(connection, &commands(&tagged("HPERSIST @hash FIELDS 1 f; LLEN @list"))).await;
        differences.compare(context, "the writes", "[[1], 0]", &show(&Value::Array(effects)));
    }
    differences.assert_none();
}

#[tokio::test]
async fn a_backlog_larger_than_memory_is_delivered_in_part_and_never_lost() {
    const ENTRIES: usize = 400;
    let (nodes, mut differences) =
        (Nodes::start(&format!("{SMALL_REPLIES} --maxmemory 16mb")).await, Differences::default());
    add_template(&nodes, ENTRIES, 100_000).await;
    let mut counts = BTreeMap::new();
    for context in Context::all() {
        let connection = &mut nodes.connect(context.route).await;
        for options in ["NOACK", "COUNT 400 NOACK", "CLAIM 1000 MAXSIZE 1000000000"] {
            write(connection, &tagged("COPY @template @jobs REPLACE")).await;
            let command = format!("XREADGROUP GROUP g w {options} STREAMS @jobs >");
            let reply = run(context, connection, &command).await;
            let received = delivered(&reply).len();
            let bare: &usize = counts.entry(options).or_insert(received);
            if received.abs_diff(*bare) > 1 || !(1..ENTRIES).contains(&received) {
                differences
                    .add(context, format!("{command} delivered {received} entries: {}", summary(&reply)));
            }
            let next = ask(connection, &tagged("XREADGROUP GROUP g w COUNT 1 STREAMS @jobs >")).await;
            if !next.contains(&format!("[1-{received},")) {
                differences
                    .add(context, format!("{command} delivered {received} entries, and next {next:.40}"));
            }
        }
        for command in ["DUMP @template", "XRANGE @template - +"] {
            let reply = run(context, connection, command).await;
            if !is_error(&reply) || show(&reply).starts_with("-UNKNOWN") {
                differences.add(context, format!("{command} was not refused: {:.60}", summary(&reply)));
            }
        }
    }
    differences.assert_none();
}

#[tokio::test]
async fn a_pipeline_of_short_commands_that_create_much_data_stops_at_maxmemory() {
    let (nodes, mut differences) = (Nodes::start("--shards 2 --maxmemory 8mb").await, Differences::default());
    let leader = &mut nodes.connect(Route::Direct).await;
    for context in Context::all() {
        let connection = &mut nodes.connect(context.route).await;
        for command in ["SETRANGE @% 2097152 x", "SETBIT @% 16777216 1", "COPY @large @%"] {
            write(connection, &tagged("FLUSHALL; SETRANGE @large 2097152 x")).await;
            let wrapped = |n: usize| {
                context.wrapper.wrap(&commands(&tagged(command).replace('%', &n.to_string())), &[])
            };
            let replies =
                show(&Value::Array(pipeline(connection, &Vec::from_iter((0..12).flat_map(wrapped))).await));
            let pinned_mib = info_field(&ask(leader, "INFO memory").await, "used_memory_pinned") / MIB;
            if !(6..=10).contains(&pinned_mib) || !replies.contains("OOM") {
                differences.add(context, format!("{command} pinned {pinned_mib} MiB of 8"));
            }
        }
    }
    differences.assert_none();
}

#[tokio::test]
async fn commands_around_the_default_chunk_size_have_their_whole_effect() {
    let (nodes, mut differences) = (Nodes::start("--shards 2").await, Differences::default());
    add_template(&nodes, 600, 1).await;
    for (context, count) in Context::all().flat_map(|context| [(context, 500), (context, 501)]) {
        let connection = &mut nodes.connect(context.route).await;
        write(connection, &tagged("COPY @template @jobs REPLACE")).await;
        let ids: String = (0..count).map(|n| format!(" 1-{n}")).collect();
        let read =
            run(context, connection, &format!("XREADGROUP GROUP g w COUNT {count} STREAMS @jobs >")).await;
        differences.compare(context, "XREADGROUP", &count.to_string(), &delivered(&read).len().to_string());
        for (command, expected) in [
            (format!("XNACK @jobs g FAIL IDS {count}{ids}"), count),
            (format!("XCLAIM @jobs g other 0{ids}"), count),
            (format!("XACK @jobs g{ids}"), count),
            ("XLEN @jobs".to_owned(), 600 - count),
        ] {
            differences.compare(
                context,
                &command,
                &expected.to_string(),
                &summary(&run(context, connection, &command).await),
            );
        }
    }
    differences.assert_none();
}
