//! Work is neither lost nor left where no worker gets it.

use super::deliver_one;
use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::{
    PATIENCE, PLAIN, ask, ask_until, plain, script, script_eventually, start, wait_for,
};

#[tokio::test]
async fn skipped_entries_stay_and_timers_can_be_replaced() {
    let cluster = start(1, PLAIN).await;
    let client = &mut plain(&cluster, 0).await;
    for database in [0, 1] {
        ask(client, &format!("SELECT {database}")).await;
        skip_in_every_way(client).await;
        replace_timers(client).await;
    }
}

async fn skip_in_every_way(client: &mut Connection) {
    let fill = "for n = 1, 100 do redis.call('XADD', KEYS[1], n, 'n', n) end";
    for commands in [
        "XCFGSET s RETAIN-UNACKED yes; XGROUP CREATE s g $",
        "XGROUP CREATE s g $; XCFGSET s RETAIN-UNACKED yes",
        "XCFGSET s RETAIN-UNACKED yes; XGROUP CREATE s g 0; XGROUP SETID s g $",
        "XCFGSET s RETAIN-UNACKED yes; XGROUP CREATE s g 0; XREADGROUP GROUP g a STREAMS s >; XGROUP DELCONSUMER s g a",
        "XCFGSET s RETAIN-UNACKED yes; XGROUP CREATE s h 0; XGROUP CREATE s g $; \
         MULTI; XGROUP DESTROY s h; XGROUP CREATE s h 0; EXEC; XGROUP DESTROY s h",
    ] {
        client.call(&["EVAL", fill, "1", "s"], PATIENCE).await.expect("a reply");
        for command in commands.split("; ") {
            assert!(!ask(client, command).await.starts_with('-'), "{command}");
        }
        script(
            client,
            "XLEN s => 100
             XINFO POLICY s => [skipped, 100]
             XINFO POLICY s g => nil
             XGROUP POLICY s g => nil
             XDEL s 50 => 1
             XTRIM s MINID 11 => 10
             XINFO POLICY s => [skipped, 89]
             XGROUP SETID s g 0 => OK
             XINFO POLICY s g => nil",
        )
        .await;
        ask(client, "XREADGROUP GROUP g a NOACK STREAMS s >").await;
        script(client, "XLEN s => 0\nDEL s => 1").await;
    }
}

async fn replace_timers(client: &mut Connection) {
    script(client, "XSCHEDULE ADD t a REPLACE IN 1h n 1 => 1\nXSCHEDULE ADD t a replace IN 0 n 2 => 1").await;
    script_eventually(client, "XRANGE t - + => [[?-?, [n, 2]]]\nXSCHEDULE LEN t => 0").await;
    script(client, "XSCHEDULE ADD t a IN 0 n 3 => 0\nXSCHEDULE ADD t a REPLACE AT 1 n 4 => 1").await;
    script_eventually(client, "XLEN t => 2").await;
    script(client, "XSCHEDULE CANCEL t a => 0\nXSCHEDULE ADD t a IN 1h n 5 => 1").await;
}

#[tokio::test]
async fn a_retry_goes_to_another_blocked_consumer_and_only_then_to_the_same() {
    let cluster = start(1, PLAIN).await;
    let [mut admin, mut ann, mut bob] =
        [plain(&cluster, 0).await, plain(&cluster, 0).await, plain(&cluster, 0).await];
    deliver_one(&mut admin, "s", "BACKOFF 0").await;
    for (count, name, reader) in [(1, "ann", &mut ann), (2, "bob", &mut bob)] {
        reader
            .send(&words(&format!("XREADGROUP GROUP g {name} BLOCK 30000 STREAMS s >")))
            .await
            .expect("sent");
        ask_until(&mut admin, "INFO clients", |info| info.contains(&format!("blocked_clients:{count}")))
            .await;
    }
    ask_until(&mut admin, "XINFO CONSUMERS s g", |reply| reply.contains("bob")).await;
    script(
        &mut admin,
        "XGROUP POLICY s g ACKWAIT 1h => OK\nXCLAIM s g ann 0 1-1 IDLE 3600000 JUSTID => [1-1]",
    )
    .await;
    let entry = "[[s, [[1-1, [n, 1]]]]]";
    assert_eq!(show(&bob.receive().await.expect("a reply")), entry);

    // Now `bob` does not read, so `ann` also gets the retry of her own attempt.
    script(&mut admin, "XGROUP POLICY s g ACKWAIT 100ms => OK").await;
    assert_eq!(show(&ann.receive().await.expect("a reply")), entry);
    script(&mut ann, &format!("XREADGROUP GROUP g ann BLOCK 20000 STREAMS s > => {entry}")).await;
}

#[tokio::test]
async fn a_long_script_holds_only_the_timers_of_its_own_streams() {
    let cluster = start(1, &format!("--shards 1 {PLAIN}")).await;
    let (mut client, mut runner) = (plain(&cluster, 0).await, plain(&cluster, 0).await);
    let schedule = "for n = 1, 600 do for _, key in ipairs(KEYS) do
        redis.call('XSCHEDULE', 'ADD', key, n, 'IN', 50 * n, 'n', n) end end";
    client.call(&["EVAL", schedule, "2", "{a}held", "{a}free"], PATIENCE).await.expect("a reply");
    // The timers overtake it, so it runs again with a hold, and takes longer each time.
    let slow = "for i = 1, 2e6 * redis.call('XLEN', KEYS[1]) do end return redis.call('INCR', '{a}runs')";
    let scripts = async {
        loop {
            runner.call(&["EVAL", slow, "1", "{a}held"], PATIENCE).await.expect("a reply");
        }
    };
    let runs_ahead = async || {
        let free: u64 = ask(&mut client, "XLEN {a}free").await.parse().ok()?;
        let held: u64 = ask(&mut client, "XLEN {a}held").await.parse().ok()?;
        (free >= held + 4).then_some(())
    };
    tokio::select! {
        () = scripts => {}
        () = wait_for("the other stream's timers fire during the hold", runs_ahead) => {}
    }
}
