//! Every way in which a guarded transaction or script can fail leaves no write and no message.

use super::{ONE_SHARD, create_queue, exec, new_job};
use weir_harness::connection::Connection;
use weir_harness::testing::{TestCluster, ask, assert_has, connect, plain, receive, script, start};

const LUA_EFFECTS: &str = "redis.call('INCR','{j}:n');redis.call('PUBLISH','news','leaked');";
const LUA_GUARD: &str = "redis.pcall('XSETTLE','{j}','g','GUARD','DONE','RECEIPTS',1,ARGV[1]);";

struct Job {
    _cluster: TestCluster,
    client: Connection,
    subscriber: Connection,
    receipt: String,
}

impl Job {
    async fn in_database(database: u8) -> Job {
        let cluster = start(1, ONE_SHARD).await;
        let (mut client, mut subscriber) = (plain(&cluster, 0).await, connect(&cluster, 0).await);
        script(&mut subscriber, "SUBSCRIBE news => [subscribe, news, 1]").await;
        script(&mut client, &format!("SELECT {database} => OK")).await;
        create_queue(&mut client).await;
        Job { receipt: new_job(&mut client).await, _cluster: cluster, client, subscriber }
    }

    fn guard(&self) -> String {
        format!("XSETTLE {{j}} g GUARD DONE RECEIPTS 1 {}", self.receipt)
    }

    fn eval(&self, lua: &str) -> String {
        format!("EVAL {lua} 1 {{j}} {}", self.receipt)
    }

    async fn assert_untouched(&mut self) {
        script(
            &mut self.client,
            "EXISTS {j}:n => 0\nXPENDING {j} g => [1, ?-?, ?-?, [[ann, 1]]]\nPUBLISH news first => 1",
        )
        .await;
        assert_eq!(receive(&mut self.subscriber).await, "[message, news, first]");
    }
}

#[tokio::test]
async fn any_failure_discards_a_guarded_transaction() {
    for database in [0, 1] {
        let mut job = Job::in_database(database).await;
        let failures = [
            ("INCR {j}", "WRONGTYPE"),
            ("GET {j}", "WRONGTYPE"),
            ("SET {j}:k v NONSENSE", "syntax error"),
            ("XDEL {j} no-id", "Invalid stream ID"),
            ("EVAL error('broken') 1 {j}", "broken"),
            ("EVALSHA 0000000000000000000000000000000000000000 1 {j}", "NOSCRIPT"),
            ("CONFIG SET maxmemory 1", "outside MULTI"),
        ];
        for guard in [job.guard(), job.eval(LUA_GUARD)] {
            for (failure, cause) in failures {
                for [first, second] in [[&guard, failure], [failure, &guard]] {
                    let reply =
                        exec(&mut job.client, &["INCR {j}:n", "PUBLISH news leaked", first, second]).await;
                    assert!(
                        reply.contains("EXECABORT") && reply.contains(cause),
                        "{first}, {second}: {reply}"
                    );
                    job.assert_untouched().await;
                }
            }
        }
        for (arguments, error) in [
            ("GUARD DONE RECEIPTS 1 1-1:1", "STALE"),
            ("GUARD DONE RECEIPTS 1 1-1", "EXECABORT"),
            ("DONE GUARD RECEIPTS 1 1-1:1", "EXECABORT"),
        ] {
            assert_has(
                &exec(&mut job.client, &["INCR {j}:n", &format!("XSETTLE {{j}} g {arguments}")]).await,
                error,
            );
            job.assert_untouched().await;
        }

        let misspelled = job.guard().replace(" g ", " typo ");
        assert_has(&exec(&mut job.client, &[&misspelled]).await, "NOGROUP");

        // The repeated XADD fails before the guard is reached, because the first run has committed.
        let commands = ["XADD {j}:next 1-1 n 1", &job.guard()];
        assert_eq!(exec(&mut job.client, &commands).await, "[1-1, [ok]]");
        assert_has(&exec(&mut job.client, &commands).await, "SETTLED");
    }
}

#[tokio::test]
async fn any_failure_after_its_guard_discards_a_script_despite_pcall() {
    let mut job = Job::in_database(1).await;
    for (rest, cause) in [
        (format!("{LUA_GUARD}redis.pcall('INCR','{{j}}')"), "WRONGTYPE"),
        (format!("{LUA_GUARD}pcall(redis.call,'NONSENSE')"), "Unknown"),
        (format!("{LUA_GUARD}redis.pcall('SET','{{j}}:k',{{}})"), "arguments"),
        (format!("{LUA_GUARD}error('broken')"), "broken"),
        (format!("{LUA_GUARD}return(redis.error_reply('declined'))"), "declined"),
        (format!("{LUA_GUARD}{LUA_GUARD}"), "STALE"),
        (LUA_GUARD.replace("ARGV[1]", "'1-1:1'"), "STALE"),
        (LUA_GUARD.replace("'g'", "'typo'"), "NOGROUP"),
        (LUA_GUARD.replace("ARGV[1]", "'garbage'"), "invalid receipt"),
        (LUA_GUARD.replace("ARGV[1]", "ARGV[2]"), "arguments"),
    ] {
        let call = job.eval(&format!("{LUA_EFFECTS}{rest}"));
        assert_has(&ask(&mut job.client, &call).await, cause);
        job.assert_untouched().await;
    }
    let call = job.eval(&format!("{LUA_EFFECTS}{LUA_GUARD}return(7)"));
    assert_eq!(ask(&mut job.client, &call).await, "7");
    assert_has(&ask(&mut job.client, &call).await, "SETTLED");
    script(&mut job.client, "GET {j}:n => 1").await;

    let unguarded = job.eval(&format!("{LUA_EFFECTS}error('broken')"));
    assert_has(&ask(&mut job.client, &unguarded).await, "broken");
    script(&mut job.client, "GET {j}:n => 2").await;
}
