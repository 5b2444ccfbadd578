//! `weir streams`, `weir tail`, and databases in `weir consumers`.

use crate::listing::{STREAMS, write};
use anyhow::Result;
use serde_json::json;
use weir_client::{Client, Options};
use weir_harness::connection::show;
use weir_harness::operator::Running;
use weir_harness::process::Cluster;
use weir_harness::testing::{PLAIN, ask, ask_until, leader_of, plain, run_weir, start, wait_for};

/// The output of a command that must succeed.
async fn run(cluster: &Cluster, command: &str) -> String {
    run_weir(cluster, 0, command, 0).await.stdout
}

async fn assert_fails(cluster: &Cluster, command: &str, reason: &str) {
    let output = cluster.weir(0, command).await.unwrap();
    assert!(!output.success() && output.stderr.contains(reason), "weir {command}: {output}");
}

/// The first word of each line.
fn first_words(text: &str) -> String {
    text.lines().filter_map(|line| line.split_whitespace().next()).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn streams_and_consumers_cover_all_databases() -> Result<()> {
    let cluster = start(1, "--shards 3 --plain-port {plain-port}").await;
    let mut c = plain(&cluster, 0).await;
    write(&mut c, STREAMS).await;
    let (client_port, plain_port) = (cluster.url(0), format!("127.0.0.1:{}", cluster.plain_port(0)));
    for (command, expected) in [
        ("streams", "STREAM b a a c total"),
        ("streams --sort length --count 1", "STREAM c total Showing"),
        ("streams b", "STREAM b total STREAM b b"),
        ("streams --key a", "STREAM a total STREAM a a"),
        ("streams a --groups", "STREAM a a total STREAM a a a"),
        ("streams --db 2", "STREAM a total"),
        (&format!("streams --url {client_port}/2"), "STREAM a total"),
        (&format!("streams --url {client_port}/2 --db 3"), "No"),
    ] {
        assert_eq!(first_words(&run(&cluster, command).await), expected, "{command}");
    }
    let page = run(&cluster, "streams").await;
    assert!(page.lines().all(|line| line.len() == page.find('\n').unwrap()), "{page}");
    let total: Vec<_> = page.lines().last().unwrap().split_whitespace().take(7).collect();
    assert_eq!(total, ["total", "of", "4", "10", "6", "2", "8"]);
    assert_fails(&cluster, &format!("streams --url {client_port}/16"), "0 to 15").await;
    assert_fails(&cluster, &format!("verify --url {client_port}/1"), "only /0").await;

    c.send(&[&b"XADD"[..], b"App\\\x1b[2J\xff", b"1-1", b"f", b"v"]).await?;
    c.receive().await?;
    let name = r"App\\\x1b[2J\xff";
    assert_eq!(first_words(&run(&cluster, r"streams App\\*").await), format!("STREAM {name} total"));
    assert_eq!(
        cluster.weir(0, &format!("streams --key {name} --json")).await?.json()?["streams"][0]["key"],
        name
    );
    assert_eq!(run(&cluster, &format!("tail {name} --no-follow")).await, "1-1  f=v\n");

    write(&mut c, "SELECT 2; XREADGROUP GROUP g busy STREAMS a >; XGROUP CREATECONSUMER a g idle").await;
    for place in ["--db 2".to_owned(), format!("--url {client_port}/2"), format!("--url {plain_port}/2")] {
        assert_eq!(
            first_words(&run(&cluster, &format!("consumers a g {place}")).await),
            "CONSUMER busy idle"
        );
    }
    assert_fails(&cluster, "consumers a g --db 2 --delete busy", "1 pending entries").await;
    assert_fails(&cluster, "consumers a g --delete idle", "NOGROUP").await;
    assert_eq!(run(&cluster, "consumers a g --db 2 --delete idle").await, "idle is deleted\n");

    let client = Client::connect_with([plain_port], Options::default().database(2)).await?;
    assert_eq!(client.exists(["a", "b"]).await?, 1);
    let refused = Client::connect_with(cluster.addresses(), Options::default().database(2)).await;
    assert!(refused.is_err_and(|error| error.to_string().contains("cluster mode")));
    assert_fails(&*start(1, "").await, "tail a --db 1 --no-follow", "does not exist").await;
    Ok(())
}

#[tokio::test]
async fn tail_selects_escapes_and_explains() -> Result<()> {
    let cluster = start(1, PLAIN).await;
    let mut c = plain(&cluster, 0).await;
    let entries: Vec<_> = (1..=2500).map(|n| format!("XADD s {n}-0 n {n}")).collect();
    write(&mut c, &format!("{}; SET string v; XGROUP CREATE empty g $ MKSTREAM", entries.join(";"))).await;
    for (options, first) in
        [("", 2491), ("-n 0", 2501), ("-n 2100", 401), ("-n 9999", 1), ("--from 0", 1), ("--from 2499", 2499)]
    {
        let expected: String = (first..=2500).map(|n| format!("{n}-0  n={n}\n")).collect();
        assert_eq!(run(&cluster, &format!("tail s --no-follow {options}")).await, expected, "{options}");
    }
    assert_eq!(run(&cluster, "tail empty --no-follow").await, "");

    let large = format!("x{}", "\u{e9}".repeat(1 << 20));
    c.send(&[
        &b"XADD"[..],
        b"odd",
        b"1-1",
        b"a b",
        b"\x1b[2J\n\xff",
        b"",
        b"say \"hi\"",
        b"big",
        large.as_bytes(),
    ])
    .await?;
    assert_eq!(show(&c.receive().await?), "1-1");
    let cut = &large[..255];
    let line = format!(r#"1-1  "a b"=\x1b[2J\x0a\xff ""="say \"hi\"" big="{cut}"...(2.00 MiB)"#);
    assert_eq!(run(&cluster, "tail odd --no-follow").await.trim_end(), line);
    let entry = cluster.weir(0, "tail odd --no-follow --json").await?.json()?;
    assert_eq!(entry["fields"][0], json!({"name": "a b", "value": r"\x1b[2J\x0a\xff"}));
    assert_eq!(entry["fields"][2], json!({"name": "big", "value": cut, "value_bytes": large.len()}));
    assert!(run(&cluster, "tail odd --no-follow --full").await.contains(&large));

    write(&mut c, "ACL SETUSER u on nopass +@read %R~s").await;
    assert_eq!(run(&cluster, "tail s -n 1 --no-follow --user u").await, "2500-0  n=2500\n");
    for (command, reason) in [
        ("tail none --no-follow", "does not exist"),
        ("tail string", "not a stream"),
        ("tail odd --user u", "%R~odd"),
        ("tail s --db 1 --user u", "+select"),
        ("tail s --from soon", "entry ID"),
    ] {
        assert_fails(&cluster, command, reason).await;
    }

    // It exits when its reader does, whether or not there is more to write.
    for (count, first) in [(1, "2500-0"), (2500, "1-0")] {
        let pipeline =
            format!("set -o pipefail; \"$0\" tail s -n {count} --url {} | head -1", cluster.url(0));
        let arguments = ["-c".to_owned(), pipeline, cluster.binary().display().to_string()];
        let output = Running::spawn("bash".as_ref(), &arguments, &[])?.finish().await?;
        assert_eq!((output.code, &*first_words(&output.stdout), &*output.stderr), (Some(0), first, ""));
    }
    assert_eq!(ask(&mut c, "DBSIZE").await, "4");
    assert_eq!(ask(&mut c, "XINFO GROUPS s").await, "[]");
    Ok(())
}

#[tokio::test]
async fn tail_outlives_slot_moves_and_its_node() -> Result<()> {
    let mut cluster = start(3, PLAIN).await;
    // The stream ends up in the shard of `b`, whose leader dies.
    let victim = leader_of(&cluster, "b").await;
    let mut c = plain(&cluster, (victim + 1) % 3).await;
    write(&mut c, "ACL SETUSER reader on nopass +@read ~*").await;
    let plain_port = format!("--url 127.0.0.1:{}", cluster.plain_port(victim));
    let mut tails = Vec::new();
    for options in ["", "--user reader", "--db 1", &plain_port, &format!("{plain_port}/1")] {
        tails.push(cluster.spawn_weir(victim, &format!("tail a {options}"))?);
    }
    for tail in &tails {
        wait_for("it waits for the key", async || tail.stderr().ok().filter(|text| text.contains("waiting")))
            .await;
    }
    let mut expected = String::new();
    for step in 1..=3 {
        match step {
            2 => _ = cluster.operate(victim, "slots move 10125,15495 --to 0").await?,
            3 => cluster.kill(victim).await?,
            _ => {}
        }
        for database in [0, 1] {
            write(&mut c, &format!("SELECT {database}")).await;
            for n in 1..=20 {
                // A repeated XADD is refused if the first one was applied.
                let is_stored = |reply: &str| !reply.starts_with('-') || reply.contains("equal or smaller");
                ask_until(&mut c, &format!("XADD a {step}-{n} db {database}"), is_stored).await;
            }
        }
        expected.extend((1..=20).map(|n| format!("{step}-{n}  db=?\n")));
    }
    for (tail, database) in tails.iter().zip(["0", "0", "1", "0", "1"]) {
        let is_complete = |text: &String| text.contains("3-20 ") && text.ends_with('\n');
        let printed = wait_for("the last entry", async || tail.stdout().ok().filter(is_complete)).await;
        assert_eq!(printed, expected.replace('?', database));
    }
    Ok(())
}

#[tokio::test]
async fn plans_show_times_and_rates_as_understood() {
    let cluster = start(1, "--shards 2").await;
    for (command, expected) in [
        ("dlq purge dead --from @1772357400 --dry-run", "from 2026-03-01T09:30:00.000Z (ID 1772357400000-0)"),
        ("dlq replay dead --to 5 --dry-run", "up to 1970-01-01T00:00:00.005Z"),
        ("slots move 0 --to 1 --rate 50M --dry-run", "47.68 MiB/s (50,000,000 bytes per second)"),
        (&format!("backup prune {} --older-than 6m --dry-run", cluster.dir.path().display()), "(6 min ago)"),
        (
            "size --rate 5 --entry-bytes 1k --outage 90",
            "5 entries of 1,000 bytes per second, and an outage of 1m 30s",
        ),
    ] {
        let output = cluster.weir(0, command).await.unwrap();
        assert!(output.to_string().contains(expected), "weir {command}: {output}");
    }
}

#[tokio::test]
async fn tail_follows_a_stream_that_is_created_again_with_lower_ids() -> Result<()> {
    let cluster = start(1, PLAIN).await;
    let mut c = plain(&cluster, 0).await;
    write(&mut c, "XADD s 9-0 n old").await;
    let tail = cluster.spawn_weir(0, "tail s")?;
    wait_for("the old entry", async || tail.stdout().ok().filter(|text| text.ends_with("old\n"))).await;
    write(&mut c, "DEL s; XADD s 1-0 n new").await;
    let printed =
        wait_for("the new entry", async || tail.stdout().ok().filter(|text| text.ends_with("new\n"))).await;
    assert_eq!(first_words(&printed), "9-0 1-0");
    Ok(())
}
