//! Transactions over several streams, and WATCH over a change of the leader: what one leader showed, the next one
//! compares.

use std::time::Duration;
use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::{
    ask, ask_until, client_without, connect, key_led_by, script, start, start_with_defaults, wait_for,
};

const WITHIN: Duration = Duration::from_secs(20);

#[tokio::test]
async fn watched_keys_share_a_slot_and_a_watch_ends_with_its_transaction() {
    let cluster = start(3, "").await;
    let key = key_led_by(&cluster, 0).await;
    let mut c = connect(&cluster, 0).await;
    let mut other = connect(&cluster, 0).await;
    script(&mut c, &format!("WATCH {{{key}}}1 {{{key}}}2 => OK")).await;
    let elsewhere = ask(&mut c, "WATCH other").await;
    assert!(elsewhere.starts_with("-CROSSSLOT"), "{elsewhere}");
    assert_eq!(ask(&mut other, &format!("XADD {{{key}}}2 1-1 n 1")).await, "1-1");
    // A transaction without keys depends on what is watched too; the next one on nothing.
    script(&mut c, "MULTI => OK\nPING => QUEUED\nEXEC => nil").await;
    script(&mut c, "MULTI => OK\nPING => QUEUED\nEXEC => [PONG]").await;
    // Pipelined behind each other, EXEC knows what WATCH was answered.
    let key = format!("{{{key}}}2");
    for line in
        [format!("XLEN {key}"), format!("WATCH {key}"), "MULTI".into(), format!("XLEN {key}"), "EXEC".into()]
    {
        c.send(&words(&line)).await.expect("sent");
    }
    let mut answers = Vec::new();
    for _ in 0..5 {
        answers.push(show(&c.receive().await.expect("an answer")));
    }
    assert_eq!(answers, ["1", "OK", "OK", "QUEUED", "[1]"]);
    // A key that is due by its clock is watched as a key that is not there.
    script(&mut c, &format!("PEXPIRE {key} 1500 => 1\nWATCH {key} => OK")).await;
    ask_until(&mut other, &format!("EXISTS {key}"), |reply| reply == "0").await;
    script(&mut c, &format!("MULTI => OK\nXLEN {key} => QUEUED\nEXEC => nil")).await;
    script(&mut c, &format!("WATCH {key} => OK\nMULTI => OK\nXLEN {key} => QUEUED\nEXEC => [0]")).await;
}

#[tokio::test]
async fn a_reader_of_two_streams_sees_a_transaction_on_both_at_once() {
    let cluster = start(3, "").await;
    let key = key_led_by(&cluster, 1).await;
    let (a, b) = (format!("{{{key}}}1"), format!("{{{key}}}2"));
    let (mut c, mut reader) = (connect(&cluster, 1).await, connect(&cluster, 1).await);
    reader.send(&words(&format!("XREAD BLOCK 0 STREAMS {a} {b} $ $"))).await.expect("sent");
    ask_until(&mut c, "INFO clients", |info| info.contains("blocked_clients:1")).await;
    script(&mut c, &format!("MULTI => OK\nXADD {a} 1-0 n 1 => QUEUED\nXADD {b} 2-0 n 2 => QUEUED")).await;
    assert_eq!(ask(&mut c, "EXEC").await, "[1-0, 2-0]");
    let seen = show(&reader.receive().await.expect("entries"));
    assert_eq!(seen, format!("[[{a}, [[1-0, [n, 1]]]], [{b}, [[2-0, [n, 2]]]]]"));
}

/// Adds one to a counter kept as the last entry of a stream, if nobody else did meanwhile.
async fn count_on(c: &mut Connection, key: &str) -> Result<bool, String> {
    let limit = Duration::from_secs(6);
    let mut call = async |line: String| match c.call(&words(&line), limit).await {
        Ok(reply) if show(&reply).starts_with('-') => Err(show(&reply)),
        Ok(reply) => Ok(show(&reply)),
        Err(error) => Err(error.to_string()),
    };
    call(format!("WATCH {key}")).await?;
    let length: u64 = call(format!("XLEN {key}")).await?.parse().map_err(|_| "a length")?;
    call("MULTI".into()).await?;
    // The id says how long the stream was when it was looked at.
    call(format!("XADD {key} * seen {length}")).await?;
    Ok(call("EXEC".into()).await? != "nil")
}

#[tokio::test]
async fn transactions_that_watch_never_overtake_each_other_also_when_leaders_change() {
    let mut cluster = start_with_defaults(3, "").await;
    let key = key_led_by(&cluster, 0).await;
    let addresses = cluster.addresses();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let clients: Vec<_> = (0..4)
        .map(|_| {
            let (addresses, key, stopped) = (addresses.clone(), key.clone(), stopped.clone());
            tokio::spawn(async move {
                let (mut done, mut refused) = (0, 0);
                while !*stopped.borrow() {
                    for address in &addresses {
                        let Ok(mut c) = Connection::open(address, Duration::from_secs(1)).await else {
                            continue;
                        };
                        while !*stopped.borrow() {
                            match count_on(&mut c, &key).await {
                                Ok(true) => done += 1,
                                Ok(false) => refused += 1,
                                Err(_) => break,
                            }
                        }
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                }
                (done, refused)
            })
        })
        .collect();
    let mut client = client_without(&cluster, 0);
    let mut reach = async |wanted: usize| {
        wait_for("enough transactions commit", async || {
            let length = client.insist(&key, &["XLEN", &key], WITHIN).await.expect("a length");
            show(&length).parse::<usize>().ok().filter(|length| *length >= wanted)
        })
        .await
    };
    reach(100).await;
    cluster.kill(0).await.expect("killed");
    let at_failover = reach(0).await;
    reach(at_failover + 100).await;
    stop.send_replace(true);
    let (mut done, mut refused) = (0, 0);
    for client in clients {
        let (client_done, client_refused) = client.await.expect("a client");
        done += client_done;
        refused += client_refused;
    }
    let entries = client.insist(&key, &words(&format!("XRANGE {key} - +")), WITHIN).await.expect("entries");
    let weir_resp::Value::Array(entries) = entries else { panic!("{entries:?}") };
    for (at, entry) in entries.iter().enumerate() {
        let entry = show(entry);
        assert!(entry.ends_with(&format!("[seen, {at}]]")), "entry {at}: {entry}");
    }
    assert!(
        entries.len() >= done && done > 10 && refused > 0,
        "{done} done, {refused} refused, {}",
        entries.len()
    );
}
