//! A request that its client has given up on does not take effect later.

use crate::upgrade::unpack;
use anyhow::Result;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};
use weir_client::{Client, Error, Value};
use weir_harness::connection::words;
use weir_harness::gate::Gates;
use weir_harness::process::Cluster;
use weir_harness::proxy::{Action, serve_gated};
use weir_harness::testing::{
    PLAIN, ask, ask_until, assert_has, connect, leader_of, metric, plain, prepare, receive, script, start,
    wait_until,
};

const SETTINGS: &str = "--shards 1 --plain-port {plain-port}";
/// Longer than the shortest stall that a node notices.
const FREEZE: Duration = Duration::from_millis(600);
const POPS: [&str; 3] = ["RPOP q", "EVAL return(redis.call('RPOP',KEYS[1])) 1 q", "DEL q"];

#[tokio::test]
async fn a_thawed_node_runs_only_the_input_of_open_connections() -> Result<()> {
    let mut cluster = start(3, SETTINGS).await;
    let leader = leader_of(&cluster, "q").await;
    let frozen = (leader + 1) % 3;
    let (mut producer, mut patient) = (plain(&cluster, leader).await, plain(&cluster, frozen).await);
    let mut impatient = Vec::new();
    for pop in POPS {
        let mut connection = plain(&cluster, frozen).await;
        ask(&mut connection, pop).await;
        impatient.push(connection);
    }

    cluster.pause(frozen)?;
    for (pop, mut connection) in POPS.into_iter().zip(impatient) {
        connection.send(&words(pop)).await?;
        // The kernel also accepts new connections for a frozen process.
        plain(&cluster, frozen).await.send(&words(pop)).await?;
    }
    patient.send(&words("SET patient 1")).await?;
    sleep(FREEZE).await;
    script(&mut producer, "LPUSH q a b c => 3").await;
    cluster.resume(frozen)?;
    assert_eq!(receive(&mut patient).await, "OK");

    // A client that only closes its sending half, as `nc` does, is served as usual once the stall is over.
    wait_until("a half-closed connection is served", async || {
        let mut stream = TcpStream::connect(("127.0.0.1", cluster.plain_port(frozen))).await.unwrap();
        stream.write_all(b"SET half 1\r\n").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.is_ok() && reply == "+OK\r\n"
    })
    .await;
    script(&mut patient, "LLEN q => 3").await;
    Ok(())
}

#[tokio::test]
async fn a_command_that_was_forwarded_to_a_frozen_leader_ends_with_its_client() -> Result<()> {
    // The first leader thaws before an election, and the second is replaced.
    for is_replaced in [false, true] {
        let timeouts = "--election-timeout-ms-min 1500 --election-timeout-ms-max 2000";
        let mut cluster = start(3, &format!("{SETTINGS} {timeouts}")).await;
        let leader = leader_of(&cluster, "q").await;
        let follower = (leader + 1) % 3;
        let (mut patient, mut impatient) = (plain(&cluster, follower).await, plain(&cluster, follower).await);
        script(&mut impatient, "LPUSH q a b c => 3").await;
        cluster.pause(leader)?;
        impatient.send(&words("RPOP q")).await?;
        patient.send(&words("SET patient 1")).await?;
        sleep(FREEZE).await;
        drop(impatient);
        sleep(FREEZE).await;
        if !is_replaced {
            cluster.resume(leader)?;
        }
        assert_eq!(receive(&mut patient).await, "OK");
        let is_alone = async || ask(&mut patient, "INFO clients").await.contains("connected_clients:1");
        wait_until("the other client is gone", is_alone).await;
        script(&mut patient, "LLEN q => 3").await;
    }
    Ok(())
}

#[tokio::test]
async fn a_frozen_leader_runs_neither_a_long_pipeline_nor_a_large_command_of_a_closed_connection()
-> Result<()> {
    const PADDING_COMMANDS: usize = 2000;
    let timeouts = "--election-timeout-ms-min 3000 --election-timeout-ms-max 4000";
    let mut cluster = start(3, &format!("{SETTINGS} {timeouts}")).await;
    let leader = leader_of(&cluster, "q").await;
    let follower = (leader + 1) % 3;
    let mut client = plain(&cluster, follower).await;
    script(&mut client, "LPUSH q a b c => 3").await;
    let address = ("127.0.0.1", cluster.plain_port(follower));
    let padding = format!("EXISTS {}\r\n", "x".repeat(1000)).repeat(PADDING_COMMANDS);
    let value = "x".repeat(17 << 20);
    let large = format!("*3\r\n$5\r\nLPUSH\r\n$1\r\nq\r\n${}\r\n{value}\r\n", value.len());

    cluster.pause(leader)?;
    let (mut patient, mut sender) = TcpStream::connect(address).await?.into_split();
    let pipeline = format!("SET patient 1\r\n{padding}");
    let sent = tokio::spawn(async move { sender.write_all(pipeline.as_bytes()).await.map(|()| sender) });
    let (mut long, mut single) = (TcpStream::connect(address).await?, TcpStream::connect(address).await?);
    single.write_all(large.as_bytes()).await?;
    // It sends as much as the kernel accepts.
    let _ = timeout(FREEZE, long.write_all(format!("RPOP q\r\nRPOP q\r\n{padding}").as_bytes())).await;
    sleep(FREEZE).await;
    drop((long, single));
    cluster.resume(leader)?;

    let expected = format!("+OK\r\n{}", ":0\r\n".repeat(PADDING_COMMANDS));
    let mut replies = vec![0; expected.len()];
    patient.read_exact(&mut replies).await?;
    assert!(replies == expected.as_bytes());
    drop(sent.await??);
    let is_alone = async || ask(&mut client, "INFO clients").await.contains("connected_clients:1");
    wait_until("the others have left", is_alone).await;
    script(&mut client, "LLEN q => 3").await;
    Ok(())
}

#[tokio::test]
async fn a_frozen_leader_ends_all_input_of_clients_that_give_up_but_not_of_those_that_close_early()
-> Result<()> {
    const COMMANDS: usize = 40_000;
    let timeouts = "--election-timeout-ms-min 3000 --election-timeout-ms-max 4000";
    let mut cluster = start(3, &format!("{SETTINGS} {timeouts}")).await;
    let leader = leader_of(&cluster, "q").await;
    let follower = (leader + 1) % 3;
    let mut client = plain(&cluster, follower).await;
    script(&mut client, "LPUSH q a b c => 3").await;
    let connect = || TcpStream::connect(("127.0.0.1", cluster.plain_port(follower)));
    let (mut early, mut flusher, mut counter, mut shared) =
        tokio::try_join!(connect(), connect(), connect(), connect())?;

    cluster.pause(leader)?;
    early.write_all("INCR early\r\n".repeat(COMMANDS).as_bytes()).await?;
    early.shutdown().await?;
    flusher.write_all(b"FLUSHALL\r\n").await?;
    counter.write_all(b"DBSIZE\r\nRPOP q\r\n").await?;
    for _ in 0..30 {
        sleep(FREEZE / 30).await;
        shared.write_all(b"RPOP q\r\n").await?;
    }
    sleep(FREEZE / 8).await;
    drop((flusher, counter, shared));
    sleep(FREEZE).await;
    cluster.resume(leader)?;

    let mut replies = String::new();
    early.read_to_string(&mut replies).await?;
    assert_eq!(replies.lines().filter(|reply| reply.starts_with(':')).count(), COMMANDS);
    let is_alone = async || ask(&mut client, "INFO clients").await.contains("connected_clients:1");
    wait_until("the others have left", is_alone).await;
    script(&mut client, "LLEN q => 3").await;
    Ok(())
}

#[tokio::test]
async fn a_thawed_node_also_checks_pipelines_that_exceed_its_buffers() -> Result<()> {
    const PADDING_COMMANDS: usize = 2000;
    let mut cluster = start(1, &format!("{SETTINGS} --client-query-buffer-limit 1mb")).await;
    let mut client = plain(&cluster, 0).await;
    script(&mut client, "LPUSH q a b c => 3").await;
    let padding = format!("EXISTS {}\r\n", "x".repeat(1000)).repeat(PADDING_COMMANDS);
    let address = ("127.0.0.1", cluster.plain_port(0));

    cluster.pause(0)?;
    let mut patient = TcpStream::connect(address).await?;
    let pipeline = format!("RPOP q\r\n{padding}");
    for _ in 0..2 {
        // It closes after as much as the kernel accepts.
        let _ = timeout(FREEZE / 2, TcpStream::connect(address).await?.write_all(pipeline.as_bytes())).await;
    }
    let thaw = async {
        sleep(FREEZE).await;
        cluster.resume(0)
    };
    let (sent, thawed) = tokio::join!(patient.write_all(padding.as_bytes()), thaw);
    sent?;
    thawed?;
    patient.read_exact(&mut [0; PADDING_COMMANDS * ":0\r\n".len()]).await?;
    wait_until("the others have left", async || {
        ask(&mut client, "INFO clients").await.contains("connected_clients:2")
    })
    .await;
    script(&mut client, "LLEN q => 3").await;
    Ok(())
}

#[tokio::test]
async fn a_blocked_client_above_the_buffer_limits_holds_up_no_other_after_a_thaw() -> Result<()> {
    const PADDING_COMMANDS: usize = 12_000;
    let mut cluster = start(1, &format!("{SETTINGS} --maxmemory 4mb --client-output-buffer-limit 4mb")).await;
    let padding = format!("EXISTS {}\r\n", "x".repeat(1000)).repeat(PADDING_COMMANDS);
    let address = ("127.0.0.1", cluster.plain_port(0));
    let mut clients = Vec::new();
    for first in ["BLPOP q 0", "RPUSH q job"] {
        let (client, mut sender) = TcpStream::connect(address).await?.into_split();
        cluster.pause(0)?;
        let pipeline = format!("{first}\r\n{padding}");
        // The node holds back what a blocked client sends after the check, so nothing may wait for this.
        tokio::spawn(async move {
            sender.write_all(pipeline.as_bytes()).await.expect("the node reads the whole pipeline");
            sender.forget();
        });
        sleep(FREEZE).await;
        cluster.resume(0)?;
        clients.push(client);
        if clients.len() == 1 {
            wait_until("it blocks", async || metric(&cluster, 0, "weir_waiters", &[]).await == Some(1.0))
                .await;
        }
    }
    for (client, first) in clients.iter_mut().zip(["*2\r\n$1\r\nq\r\n$3\r\njob\r\n", ":1\r\n"]).rev() {
        let expected = format!("{first}{}", ":0\r\n".repeat(PADDING_COMMANDS));
        let mut replies = vec![0; expected.len()];
        client.read_exact(&mut replies).await?;
        assert!(replies == expected.as_bytes());
    }
    Ok(())
}

#[tokio::test]
async fn a_revoked_session_writes_nothing_on_any_node() -> Result<()> {
    let cluster = start(3, SETTINGS).await;
    for node in 0..3 {
        let (mut late, mut other) = (plain(&cluster, node).await, plain(&cluster, (node + 1) % 3).await);
        let session = ask(&mut late, "CLIENT SESSION").await;
        script(&mut late, "SET k 1 => OK").await;
        let slot = weir_client::key_slot("k");
        script(&mut other, &format!("CLIENT REVOKE {session} {slot} => OK\nSET k 2 => OK")).await;
        for write in ["SET k 3", "EVAL return(redis.call('SET',KEYS[1],3)) 1 k"] {
            assert_has(&ask(&mut late, write).await, "-NOSESSION");
        }
        script(&mut late, "MULTI => OK\nSET k 3 => QUEUED").await;
        assert_has(&ask(&mut late, "EXEC").await, "-NOSESSION");
        script(&mut late, "GET k => 2").await;
        assert_ne!(ask(&mut late, "CLIENT SESSION").await, session);
        script(&mut late, "SET k 4 => OK").await;
        assert_has(&ask(&mut late, "CLIENT REVOKE nonsense 1").await, "-ERR");
    }
    Ok(())
}

#[tokio::test]
async fn a_revoked_session_flushes_nothing_and_changes_no_metadata() -> Result<()> {
    let cluster = start(3, SETTINGS).await;
    let leader = leader_of(&cluster, "k").await;
    let mut other = plain(&cluster, (leader + 2) % 3).await;
    script(&mut other, "ACL SETUSER reader on nopass +get => OK").await;
    for mut late in [connect(&cluster, leader).await, plain(&cluster, (leader + 1) % 3).await] {
        let session = ask(&mut late, "CLIENT SESSION").await;
        script(&mut other, &format!("CLIENT REVOKE {session} 0 => OK\nSET k 1 => OK")).await;
        assert_has(&ask(&mut late, "FLUSHALL").await, "-NOSESSION");

        // Neither that revocation nor one by a user without such rights covers the metadata.
        let mut reader = plain(&cluster, leader).await;
        script(&mut reader, &format!("AUTH reader any => OK\nCLIENT REVOKE {session} => OK")).await;
        script(&mut late, "ACL SETUSER u off => OK").await;
        script(&mut other, &format!("CLIENT REVOKE {session} => OK")).await;
        // The node may get the revocation's map a moment later.
        ask_until(&mut late, "FUNCTION FLUSH", |reply| reply.starts_with("-NOSESSION")).await;
        for change in ["ACL DELUSER u", "CONFIG SET maxmemory 1gb"] {
            assert_has(&ask(&mut late, change).await, "-NOSESSION");
        }
        script(&mut other, "GET k => 1\nACL USERS => [default, reader, u]").await;
        ask(&mut late, "CLIENT SESSION").await;
        script(&mut late, "FLUSHALL => OK\nACL DELUSER u => 1\nGET k => nil").await;
    }
    Ok(())
}

#[tokio::test]
async fn a_write_that_a_proxy_delays_does_not_undo_the_next_one() -> Result<()> {
    let cluster = start(1, SETTINGS).await;
    let set = async |client: &Client| client.set("k", 3).await.map(drop);
    let unkeyed = |command: &'static str| {
        async move |client: &Client| client.raw(command).query::<Value>().await.map(drop)
    };
    let keyed = async |client: &Client| client.set("k", 2).await.map(drop);
    delay_one_call(&cluster, keyed, set, "GET k => 3").await?;
    for late in ["DEL k", "FLUSHALL", "EVAL return(redis.call('DEL','k')) 0"] {
        delay_one_call(&cluster, unkeyed(late), set, "GET k => 3").await?;
    }
    delay_one_call(&cluster, keyed, unkeyed("FLUSHALL"), "GET k => nil").await?;
    // The later call changes nothing.
    delay_one_call(&cluster, unkeyed("ACL SETUSER u"), unkeyed("ACL DELUSER u"), "ACL USERS => [default]")
        .await
}

/// Holds the call `late` in a proxy until its client has given up on it and made the call `next`. Then runs `check`.
async fn delay_one_call(
    cluster: &Cluster,
    late: impl AsyncFn(&Client) -> Result<(), Error>,
    next: impl AsyncFn(&Client) -> Result<(), Error>,
    check: &str,
) -> Result<()> {
    let (listener, gates) = (TcpListener::bind("127.0.0.1:0").await?, Gates::default());
    let (address, server) =
        (listener.local_addr()?.to_string(), ([127, 0, 0, 1], cluster.plain_port(0)).into());
    let rules = || [|_| Action::DeliverAt(Instant::now()); 2];
    let scenario = async {
        let client = Client::connect([address]).await?;
        client.set("k", 1).await?;
        gates.hold_randomly(1.0, &mut rand::SeedableRng::seed_from_u64(0));
        let abandoned = timeout(Duration::from_millis(100), late(&client)).await;
        assert!(abandoned.is_err(), "{abandoned:?}");
        next(&client).await?;
        gates.open();
        let mut reader = plain(cluster, 0).await;
        for _ in 0..10 {
            sleep(Duration::from_millis(20)).await;
            script(&mut reader, check).await;
        }
        Ok(())
    };
    tokio::select! {
        () = serve_gated(&listener, server, 64, &gates, (0, 1), rules) => panic!("the proxy ended"),
        result = scenario => result,
    }
}

#[tokio::test]
async fn a_revocation_ends_a_command_that_was_blocked_before_the_finalize() -> Result<()> {
    let mut cluster = prepare(1, PLAIN);
    unpack(9, cluster.dir.path())?;
    cluster.start_all().await?;
    let (mut worker, mut producer) = (plain(&cluster, 0).await, plain(&cluster, 0).await);
    let session = ask(&mut worker, "CLIENT SESSION").await;
    worker.send(&words("BLPOP late 0")).await?;
    ask_until(&mut producer, "INFO clients", |info| info.contains("blocked_clients:1")).await;
    cluster.operate(0, "upgrade finalize").await?;
    let slot = weir_client::key_slot("late");
    script(
        &mut producer,
        &format!("CLIENT REVOKE {session} {slot} => OK\nRPUSH late job => 1\nLPOP late => job"),
    )
    .await;
    assert_has(&receive(&mut worker).await, "-NOSESSION");
    Ok(())
}

#[tokio::test]
async fn a_revocation_ends_the_blocked_commands_of_its_session() -> Result<()> {
    let cluster = start(3, SETTINGS).await;
    let leader = leader_of(&cluster, "q").await;
    let mut producer = plain(&cluster, leader).await;
    for mut worker in [
        connect(&cluster, leader).await,
        plain(&cluster, leader).await,
        plain(&cluster, (leader + 1) % 3).await,
    ] {
        let session = ask(&mut worker, "CLIENT SESSION").await;
        worker.send(&words("BLPOP q 0")).await?;
        wait_until("it blocks", async || metric(&cluster, leader, "weir_waiters", &[]).await == Some(1.0))
            .await;
        let slot = weir_client::key_slot("q");
        script(
            &mut producer,
            &format!("CLIENT REVOKE {session} {slot} => OK\nRPUSH q job => 1\nLPOP q => job"),
        )
        .await;
        assert_has(&receive(&mut worker).await, "-NOSESSION");
    }
    Ok(())
}
