//! The client's URLs, databases, conversions, scripts, watches and scans.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::net::TcpListener;
use weir_client::{Add, Client, Entry, EntryId, Error, Options, Script, Tls, Value};
use weir_harness::certificates::{Authority, Good};
use weir_harness::proxy::{Filter, serve_filtered};
use weir_harness::testing::{PLAIN, TestCluster, ask, ask_value, connect, leader_of, prepare, start};

type Outcome = anyhow::Result<()>;

pub(crate) fn plain_address(cluster: &TestCluster, node: usize) -> String {
    format!("127.0.0.1:{}", cluster.plain_port(node))
}

/// Forwards to a node, and closes the connection instead of passing on the reply to certain requests.
pub(crate) struct LossyProxy {
    pub(crate) address: String,
    /// The number of replies that are still to be lost.
    pub(crate) losses: Arc<AtomicUsize>,
}

impl LossyProxy {
    /// Loses replies that contain `reply` and follow a request that contains `request`, after running `meanwhile`.
    pub(crate) async fn start<F: Future + Send>(
        target: String,
        (request, reply): (&'static str, &'static str),
        meanwhile: impl Fn() -> F + Clone + Send + 'static,
    ) -> LossyProxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let losses = Arc::new(AtomicUsize::new(0));
        let filter = LoseReplies { request, reply, is_armed: false, losses: losses.clone(), meanwhile };
        tokio::spawn(serve_filtered(listener, target.parse().expect("an address"), filter));
        LossyProxy { address, losses }
    }
}

#[derive(Clone)]
struct LoseReplies<M> {
    request: &'static str,
    reply: &'static str,
    /// Whether the client's last chunk contained `request`.
    is_armed: bool,
    losses: Arc<AtomicUsize>,
    meanwhile: M,
}

impl<F: Future + Send, M: Fn() -> F + Clone + Send + 'static> Filter for LoseReplies<M> {
    fn request(&mut self, chunk: &[u8]) {
        self.is_armed = String::from_utf8_lossy(chunk).contains(self.request);
    }

    async fn reply(&mut self, chunk: Vec<u8>) -> Option<Vec<u8>> {
        let is_lost = self.is_armed
            && String::from_utf8_lossy(&chunk).contains(self.reply)
            && self.losses.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)).is_ok();
        if !is_lost {
            return Some(chunk);
        }
        let meanwhile = (self.meanwhile)();
        meanwhile.await;
        None
    }
}

#[tokio::test]
async fn a_url_selects_user_and_database_and_survives_the_loss_of_a_seed() -> Outcome {
    let mut cluster = start(3, PLAIN).await;
    assert_eq!(ask(&mut connect(&cluster, 0).await, "ACL SETUSER a:b on >p@ss/#% ~* +@all").await, "OK");
    let hosts = [0, 1, 2].map(|node| plain_address(&cluster, node)).join(",");
    let client = Client::connect_url(format!("redis://a%3Ab:p%40ss%2F%23%25@{hosts}/2")).await?;
    assert_eq!(client.raw("ACL WHOAMI").query::<String>().await?, "a:b");
    assert!(!format!("{client:?} {:?}", client.options()).contains("p@ss"));

    // "a" and "b" are in different slots.
    client.set("a", 1).await?;
    let watch = client.watch(["a", "b"]).await?;
    let replies = watch.exec(client.transaction().with(client.rename("a", "b"))).await?;
    assert!(replies.expect("no conflict")[0].is_ok());
    let worker = client.worker("jobs", "g", "c").dead_letters("elsewhere");
    worker.run(|_| async { Ok::<(), Error>(()) }).await?.abort().await?;
    let zero = Client::connect_url(format!("redis://{}", cluster.address(1))).await?;
    assert!(zero.scan().all().await?.is_empty());

    let wrong = Client::connect_url(format!("redis://a%3Ab:secret@{hosts}")).await.unwrap_err();
    assert!(matches!(wrong, Error::Auth(_)) && !format!("{wrong} {wrong:?}").contains("secret"), "{wrong}");
    let sharded = Client::connect_url(format!("redis://{}/2", cluster.address(1))).await.unwrap_err();
    assert!(sharded.to_string().contains("connect to a plain port"), "{sharded}");

    cluster.kill(0).await?;
    assert_eq!(client.get("b").await?.as_deref(), Some(&b"1"[..]));
    assert_eq!(client.scan().all().await?, ["b", "jobs"]);
    Ok(())
}

#[tokio::test]
async fn a_rediss_url_verifies_the_server() -> Outcome {
    let files = tempfile::tempdir()?;
    let authority = Authority::new();
    let ca = authority.write(files.path(), "ca");
    authority.sign(files.path(), "node", &["127.0.0.1"], Good::Now);
    let dir = files.path().display();
    let tls = format!("--tls-cert-file {dir}/node.crt --tls-key-file {dir}/node.key --tls-auth-clients no");
    let mut cluster = prepare(1, &format!("--tls-port {{tls-port}} {tls}"));
    cluster.start_all().await?;
    let url = format!("rediss://127.0.0.1:{}", cluster.tls_port(0));

    Client::connect_with([&url], Options::default().tls(Tls::trusting(&ca))).await?.ping().await?;
    // `Invalid` on a machine without CA certificates.
    let untrusted = Client::connect_url(&url).await;
    assert!(matches!(untrusted, Err(Error::Tls { .. } | Error::Invalid(_))), "{untrusted:?}");
    let mut example = std::process::Command::new(weir_harness::process::example_binary("produce")?);
    let output = example.arg(&url).env("SSL_CERT_FILE", &ca).output()?;
    assert!(output.status.success(), "{output:?}");
    Ok(())
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Payment {
    Cash,
    Card { last: u16 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    item: String,
    count: u128,
    price: f64,
    gift: bool,
    note: Option<String>,
    discount: Option<i8>,
    tags: Vec<String>,
    planned: Payment,
    paid: Payment,
    image: bytes::Bytes,
}

#[tokio::test]
async fn entries_arguments_and_replies_convert_to_rust_types() -> Outcome {
    let cluster = start(1, "").await;
    let client = Client::connect(cluster.addresses()).await?;
    let read = async |id| client.xrange("s", id, id).await.expect("read").remove(0);
    let order = Order {
        item: "007".into(),
        count: u128::MAX,
        price: 0.1,
        gift: true,
        note: None,
        discount: Some(-5),
        tags: vec!["a\"b".into()],
        planned: Payment::Cash,
        paid: Payment::Card { last: 42 },
        image: b"\xff\x00"[..].into(),
    };
    let entry = read(client.xadd("s").entry(Add::from_serde(&order)?).await?).await;
    assert_eq!(entry.to_serde::<Order>()?, order);
    let stored = ["item", "price", "note", "planned", "paid"].map(|field| entry.get_str(field));
    assert_eq!(stored, [Some("007"), Some("0.1"), None, Some("Cash"), Some(r#"{"Card":{"last":42}}"#)]);

    let add = Add::new().field("count", -1).json("body", &order.paid)?;
    let entry: Entry = read(client.xadd("s").entry(add).field("after", EntryId::new(1, 2)).await?).await;
    assert_eq!(entry.json::<Payment>("body")?, order.paid);
    assert_eq!(entry.to_serde::<BTreeMap<&str, &str>>()?["after"], "1-2");
    for (error, hint) in [
        (entry.to_serde::<Order>().unwrap_err(), "field `count`"),
        (entry.json::<Payment>("other").unwrap_err(), "missing field `other`"),
        (Add::from_serde(&[1, 2]).unwrap_err(), "Add::json"),
    ] {
        assert!(error.to_string().contains(hint), "{error}");
    }

    client.raw("ZADD").key("z").arg(1.5).arg("a").arg(f64::INFINITY).arg(7).query::<()>().await?;
    client.raw("HSET").key("h").arg("a").arg(1).arg("b").arg(-2i64).query::<()>().await?;
    let scores = vec![("a".to_owned(), 1.5), ("7".to_owned(), f64::INFINITY)];
    let fields = HashMap::from([("a".to_owned(), 1), ("b".to_owned(), -2)]);
    let range = client.raw("ZRANGE").key("z").arg(0).arg(-1).arg("WITHSCORES");
    assert_eq!(range.query::<Vec<(String, f64)>>().await?, scores);
    assert_eq!(client.raw("HGETALL").key("h").query::<HashMap<String, i32>>().await?, fields);
    let several = client.raw("HMGET").key("h").args(["a", "b", "c"]);
    assert_eq!(several.query::<(bool, f32, Option<u32>)>().await?, (true, -2.0, None));
    let mut resp2 = connect(&cluster, 0).await;
    let reply = ask_value(&mut resp2, "ZRANGE z 0 -1 WITHSCORES").await;
    assert_eq!(weir_client::FromValue::from_value(reply), Ok(scores));
    assert_eq!(weir_client::FromValue::from_value(ask_value(&mut resp2, "HGETALL h").await), Ok(fields));
    Ok(())
}

#[tokio::test]
async fn a_script_is_sent_only_when_the_server_lacks_it() -> Outcome {
    let cluster = start(1, "").await;
    let client = Client::connect(cluster.addresses()).await?;
    let mut admin = connect(&cluster, 0).await;
    let add = Script::new("return redis.call('INCRBY', KEYS[1], ARGV[1])");
    for total in [5, 10, 15] {
        assert_eq!(client.eval(&add).arg(5).key("n").query::<i64>().await?, total);
    }
    let stats = ask(&mut admin, "INFO commandstats").await;
    assert!(stats.contains("cmdstat_eval:calls=1,"), "{stats}");

    assert_eq!(ask(&mut admin, "SCRIPT FLUSH").await, "OK");
    let replies = client.transaction().with(client.eval(&add).key("n").arg(1).query::<i64>()).run().await?;
    assert_eq!(replies, [Ok(Value::Int(16))]);
    let writes = client.eval(&add).key("n").arg(1).is_read().query::<i64>().await;
    assert!(matches!(writes, Err(Error::Server(_))), "{writes:?}");
    let get = Script::new("return redis.call('GET', KEYS[1])");
    assert_eq!(client.eval(&get).key("n").is_read().query::<u32>().await?, 16);
    Ok(())
}

#[tokio::test]
async fn optimistic_transactions_lose_no_update() -> Outcome {
    let cluster = start(1, "").await;
    let client = Client::connect(cluster.addresses()).await?;
    let increment = |client: Client| async move {
        for _ in 0..5 {
            let prepare = || async {
                let n: Option<u64> = client.raw("GET").key("n").is_read().query().await?;
                Ok(client.transaction().with(client.set("n", n.unwrap_or(0) + 1).call()))
            };
            client.optimistic_transaction(["n"], prepare).await.expect("committed");
        }
    };
    for task in [(); 4].map(|()| tokio::spawn(increment(client.clone()))) {
        task.await?;
    }
    assert_eq!(client.raw("GET").key("n").query::<u64>().await?, 20);

    let conflicting = client.watch(["n"]).await?;
    drop(client.watch(["n"]).await?);
    client.set("n", 0).await?;
    let write = |key| client.transaction().with(client.set(key, 1).call());
    assert!(client.watch(["a"]).await?.exec(write("a")).await?.is_some(), "a dropped watch has no effect");
    assert_eq!(conflicting.exec(write("n")).await?, None);
    assert!(matches!(client.watch(["a"]).await?.exec(write("b")).await, Err(Error::CrossSlot { .. })));
    Ok(())
}

#[tokio::test]
async fn a_lost_watch_never_becomes_an_unwatched_transaction() -> Outcome {
    let mut cluster = start(3, PLAIN).await;
    let client = Client::connect(cluster.addresses()).await?;
    let increment = |client: &Client| client.transaction().with(client.raw("INCR").key("n").query::<i64>());

    let proxy = LossyProxy::start(plain_address(&cluster, 0), ("EXEC", "*1"), async || ()).await;
    proxy.losses.store(1, Ordering::SeqCst);
    let lossy = Client::connect([&proxy.address]).await?;
    let unknown = lossy.optimistic_transaction(["n"], || async { Ok(increment(&lossy)) }).await;
    assert!(matches!(unknown, Err(Error::Unknown { .. })), "{unknown:?}");

    assert_eq!(ask(&mut connect(&cluster, 0).await, "ACL SETUSER u on >p ~* +@all -multi").await, "OK");
    let limited = Client::connect_with(cluster.addresses(), Options::default().user("u", "p")).await?;
    let denied = limited.watch(["n"]).await?.exec(increment(&limited)).await;
    assert!(matches!(denied, Err(Error::Auth(_))), "{denied:?}");

    let watch = client.watch(["n"]).await?;
    let leader = leader_of(&cluster, "n").await;
    cluster.kill(leader).await?;
    assert_eq!(watch.exec(increment(&client)).await?, None);
    assert_eq!(client.raw("GET").key("n").is_read().query::<u64>().await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_scan_finds_every_key_although_slots_move_and_a_leader_dies() -> Outcome {
    let mut cluster = start(3, PLAIN).await;
    let client = Client::connect(cluster.addresses()).await?;
    let keys: BTreeSet<bytes::Bytes> = (0..600).map(|n| format!("k{n}").into()).collect();
    futures_util::future::try_join_all(keys.iter().map(|key| client.set(key, 1).into_future())).await?;
    client.xadd("stream").field("n", 1).await?;

    assert_eq!(client.scan().key_type("stream").all().await?, ["stream"]);
    for address in [cluster.address(1), plain_address(&cluster, 1)] {
        let single = Client::connect_with([address], Options::default().discovery(false)).await?;
        let stream = single.scan().pattern("k*").page_size(50).into_stream();
        let mut found: Vec<_> = futures_util::TryStreamExt::try_collect(stream).await?;
        found.sort();
        assert!(found.iter().eq(&keys), "each key once: {found:?}");
    }

    let mut scan = client.scan().pattern("k*").page_size(10);
    let first = scan.next().await?.expect("a key");
    // The node that is being scanned loses a key that it has not reached yet.
    let on_same_node = keys.iter().filter(|key| client.leader_of(key) == client.leader_of(&first));
    let last = on_same_node.max_by_key(|key| weir_client::key_slot(key)).expect("a key");
    let shards = cluster.wait_healthy(0).await?["shards"].clone();
    let scanned = weir_harness::process::name(leader_of(&cluster, std::str::from_utf8(&first)?).await);
    let other = shards.as_array().expect("shards").iter().find(|shard| shard["leader"] != *scanned);
    let to = &other.expect("another leader")["shard"];
    cluster.operate(0, &format!("slots move --key {} --to {to}", last.escape_ascii())).await?;
    let mut found = BTreeSet::from([first]);
    let mut latest = None;
    while found.len() < 450 {
        latest = scan.next().await?;
        found.insert(latest.clone().expect("more keys"));
    }
    let leader = leader_of(&cluster, std::str::from_utf8(&latest.expect("a key"))?).await;
    cluster.kill(leader).await?;
    found.extend(scan.all().await?);
    assert_eq!(found, keys);
    Ok(())
}
