//! Scripts on large values, and at the limits of time, memory and the sandbox.

use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use weir_harness::connection::{Connection, show};
use weir_harness::testing::{TestCluster, ask, connect, leader_of, start, wait_within};
use weir_resp::Value;

const PATIENCE: Duration = Duration::from_secs(120);
const ONE_SHARD: &str = "--shards 1";
const ROLLED_BACK: &str = "nothing that it wrote was kept";
const BACKTRACKING: &str = "string.rep('a', 200), string.rep('a*', 20) .. 'b'";

/// Three nodes, and a connection to the leader of the `{q}` keys.
async fn setup(arguments: &str) -> (TestCluster, Connection) {
    let cluster = start(3, arguments).await;
    // The keys belong to the last shard. Leadership stops moving once its preferred node leads it.
    let preferred = if arguments == ONE_SHARD { 0 } else { 2 };
    let settled = async || leader_of(&cluster, "{q}").await == preferred;
    wait_within(PATIENCE, "the preferred node leads", settled).await;
    let connection = to_leader(&cluster).await;
    (cluster, connection)
}

async fn to_leader(cluster: &TestCluster) -> Connection {
    connect(cluster, leader_of(cluster, "{q}").await).await
}

async fn call(c: &mut Connection, args: &[&str]) -> String {
    show(&c.call(args, PATIENCE).await.expect("a reply")).chars().take(400).collect()
}

async fn eval(c: &mut Connection, script: &str) -> String {
    call(c, &["EVAL", script, "2", "{q}a", "{q}b"]).await
}

/// Runs `body` after a write, and checks that it fails with `error` and that the write is gone.
async fn assert_rolled_back(c: &mut Connection, body: &str, error: &str) {
    let reply = eval(c, &format!("redis.call('set', KEYS[1], 1) {body}")).await;
    assert!(reply.starts_with("-ERR") && reply.contains(error), "{body}: {reply}");
    assert_eq!(ask(c, "EXISTS {q}a {q}b").await, "0", "{body}");
}

async fn check_collections(size: usize, arguments: &str) {
    let (_cluster, mut c) = setup(arguments).await;
    let items: Vec<String> = (1..=size).map(|n| format!("v{n}")).collect();
    let with_items = |head: &[&'static str]| -> Vec<&str> {
        let mut args: Vec<&str> = head.to_vec();
        args.extend(items.iter().map(String::as_str));
        args
    };
    let all = Value::Array(items.iter().map(|item| Value::Bulk(item.clone().into())).collect());
    assert_eq!(call(&mut c, &with_items(&["RPUSH", "{q}a"])).await, size.to_string());
    let transfer =
        format!("for _,v in ipairs(redis.call('lpop',KEYS[1],{size})) do redis.call('rpush',KEYS[2],v) end");
    assert_eq!(eval(&mut c, &transfer).await, "nil");
    assert_eq!(ask(&mut c, "LLEN {q}a").await, "0");
    assert!(c.call(&["LRANGE", "{q}b", "0", "-1"], PATIENCE).await.expect("a reply") == all);

    let library = "#!lua name=lib\nredis.register_function('echo', function(_, args) return args end)";
    assert_eq!(call(&mut c, &["FUNCTION", "LOAD", library]).await, "lib");
    for head in [
        ["FCALL", "echo", "0"],
        ["EVAL", "return cjson.decode(cjson.encode(ARGV))", "0"],
        ["EVAL", "return cmsgpack.unpack(cmsgpack.pack(ARGV))", "0"],
    ] {
        let reply = c.call(&with_items(&head), PATIENCE).await.expect("a reply");
        assert!(reply == all, "{head:?}: {:.200}", show(&reply));
    }
    let object = "local t, n = {}, 0 for _, v in ipairs(ARGV) do t[v] = v end t = cjson.encode(t)
        for k, v in pairs(cjson.decode(t)) do assert(k == v) n = n + 1 end return n";
    assert_eq!(call(&mut c, &with_items(&["EVAL", object, "0"])).await, size.to_string());
    let count = size.to_string();
    let mut keys = vec!["EVAL", "return #KEYS", &count];
    keys.resize(3 + size, "{q}a");
    assert_eq!(call(&mut c, &keys).await, count);
}

#[tokio::test]
async fn scripts_handle_8_000_elements() {
    check_collections(8_000, "").await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn scripts_handle_a_million_elements() {
    // A million calls take over half of the default limit of ten seconds, so a busy machine would reach it.
    check_collections(1_000_000, "--busy-reply-threshold 15000").await;
}

#[tokio::test]
async fn long_argument_lists_work() {
    let (_cluster, mut c) = setup("").await;
    for (body, expected) in [
        ("return redis.call('rpush', KEYS[1], unpack(t))", "7999"),
        ("return #cmsgpack.pack(unpack(t))", "15998"),
        ("return #struct.pack(string.rep('s', #t), unpack(t))", "15998"),
        ("return #{cmsgpack.unpack(cmsgpack.pack(unpack(t, 1, 7990)))}", "7990"),
        ("return #{struct.unpack(string.rep('c1', 7990), table.concat(t))}", "7991"),
        (
            "local function grow(n, ...)
                if n == 0 then return redis.call('rpush', KEYS[2], ...) end
                return grow(n - 1, 'a', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'i', 'j', ...)
            end return grow(200, unpack(t))",
            "9999",
        ),
    ] {
        let script = format!("local t = {{}} for i = 1, 7999 do t[i] = 'x' end {body}");
        assert_eq!(eval(&mut c, &script).await, expected, "{body}");
    }
}

#[tokio::test]
async fn a_limit_rolls_back_even_if_caught_but_an_ordinary_error_does_not() {
    let (_cluster, mut c) = setup("").await;
    let hog = "local function hog() local s = string.rep('x', 2^22) return SUM end"
        .replace("SUM", &["s"; 70].join(".."));
    for catch in [
        "pcall(hog)",
        "xpcall(hog, type)",
        "coroutine.resume(coroutine.create(hog))",
        "pcall(coroutine.wrap(hog))",
    ] {
        assert_rolled_back(&mut c, &format!("{hog} {catch}"), ROLLED_BACK).await;
    }
    for body in [
        "pcall(string.rep, 'x', 1e9)",
        "pcall(string.find, 'a', string.rep('b?', 1e5))",
        "pcall(cmsgpack.unpack, string.rep('\\145', 1e5))",
        "cjson.decode_max_depth(1e6) pcall(cjson.decode, string.rep('[', 1e5))",
        "local t = {} t[1] = t return t",
    ] {
        assert_rolled_back(&mut c, body, ROLLED_BACK).await;
    }
    assert!(eval(&mut c, "redis.call('rpush', KEYS[1], 'job') error('mine')").await.contains("mine"));
    assert_eq!(ask(&mut c, "LLEN {q}a").await, "1");

    assert_eq!(ask(&mut c, "CONFIG SET maxmemory 1").await, "OK");
    for function in ["call", "pcall"] {
        let reply =
            eval(&mut c, &format!("redis.{function}('rpush', KEYS[2], redis.call('lpop', KEYS[1]))")).await;
        assert!(reply.starts_with("-OOM"), "{reply}");
        assert_eq!(ask(&mut c, "LLEN {q}a").await, "1");
    }
    let evict = "assert(redis.pcall('rpush', KEYS[2], 'x').err) return redis.call('lpop', KEYS[1])";
    assert_eq!(eval(&mut c, evict).await, "job");
    assert_eq!(ask(&mut c, "LLEN {q}a").await, "0");
}

/// Sends SCRIPT KILL until `victim` gets its reply.
async fn kill(c: &mut Connection, victim: &mut Connection) -> String {
    let killing = async {
        loop {
            ask(c, "SCRIPT KILL").await;
            if let Ok(reply) = timeout(Duration::from_millis(20), victim.receive()).await {
                return show(&reply.expect("a reply"));
            }
        }
    };
    timeout(Duration::from_secs(30), killing).await.expect("the script can be killed")
}

#[tokio::test]
async fn long_library_calls_can_be_killed_and_do_not_block_other_slots() {
    // One shard, so that the other slot uses the same script queue.
    let (cluster, mut c) = setup(ONE_SHARD).await;
    let mut victim = to_leader(&cluster).await;
    for body in [
        "string.find(BACKTRACKING)",
        "string.match(BACKTRACKING)",
        "string.gmatch(BACKTRACKING)()",
        "string.gsub(BACKTRACKING, '')",
        "s:rep(4):find(s .. 'b', 1, true)",
        "string.rep('', 2^31 - 1)",
        "s:upper()",
        "local t = {} for i = 1, 1e5 do t[i] = s end table.sort(t)",
        "table.concat({s, s, s})",
        "table.insert({}, -2^31, 1)",
        "loadstring('return ' .. string.rep('a or ', 1e6) .. 'a')",
        "local function f(n) for i = 1, n > 0 and 3 or 0 do coroutine.wrap(f)(n - 1) end end f(30)",
    ] {
        let body = body.replace("BACKTRACKING", BACKTRACKING);
        let script = format!(
            "redis.call('set', KEYS[1], 1) local s = string.rep('a', 1e6) while true do pcall(function() {body} end) end"
        );
        victim.send(&["EVAL", &script, "1", "{q}a"]).await.expect("sent");
        // The outcome does not depend on this pause; it lets the kill arrive inside the library call.
        sleep(Duration::from_millis(100)).await;
        assert_eq!(ask(&mut c, "EVAL return(7) 1 other").await, "7");
        let reply = kill(&mut c, &mut victim).await;
        assert!(reply.starts_with("-ERR Script killed"), "{body}: {reply}");
        assert_eq!(ask(&mut c, "EXISTS {q}a").await, "0");
    }
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn the_time_limit_stops_library_calls_and_slow_instructions() {
    let (_cluster, mut c) = setup("").await;
    assert_rolled_back(&mut c, &format!("pcall(string.find, {BACKTRACKING})"), "ran for too long").await;
    let copying = "local s = string.rep('a', 1e7) while true do local t = s .. s end";
    assert_rolled_back(&mut c, copying, "ran for too long").await;
}

/// The guards listed in `docs/security.md`.
#[tokio::test]
async fn inputs_from_lua_advisories_are_harmless() {
    let (mut cluster, mut c) = setup("").await;
    // CVE-2025-49844: the chunk name must survive collections during parsing.
    let parse = "local words = {} for i = 1, 5000 do words[i] = '\"word' .. i .. '\"' end
        local text = 'local t = {' .. table.concat(words, ',') .. '} error(\"here\")'
        for i = ARGV[1] * 10 + 1, ARGV[1] * 10 + 10 do
            local long = '\"' .. string.rep('x', i * 1000) .. '\"'
            local _, e = pcall(loadstring('local s = ' .. long .. text, '=name' .. i .. '\\0'))
            assert(e == 'name' .. i .. ':1: here', e)
        end return 'intact'";
    // In parts, to stay far below the time limit of a script.
    for part in 0..20 {
        assert_eq!(call(&mut c, &["EVAL", parse, "1", "{q}a", &part.to_string()]).await, "intact");
    }
    for (script, expected) in [
        // CVE-2025-46817
        ("return unpack({1, 2, 3}, 0, 2^31 - 1)", "too many results to unpack"),
        ("return unpack({1, 2, 3}, -2^31, 2^31 - 1)", "too many results to unpack"),
        ("return unpack({1, [-2^31] = 'lowest'}, -2^31, -2^31)", "lowest"),
        ("return unpack({[2^31 - 1] = 'highest'}, 2^31 - 1, 2^31 - 1)", "highest"),
        // CVE-2025-46818, CVE-2022-24735, CVE-2022-24736
        ("getmetatable('').__index = {}", "readonly table"),
        ("setmetatable(_G, {})", "protected metatable"),
        ("return getfenv", "nonexistent global"),
        ("return setfenv", "nonexistent global"),
        // CVE-2025-46819
        ("return loadstring('return [' .. string.rep('==', 2^30) .. '[')", ROLLED_BACK),
        // CVE-2024-46981, CVE-2022-0543
        ("return newproxy", "nonexistent global"),
        ("return package", "nonexistent global"),
        // CVE-2024-31449
        ("return bit.tohex(65535, -2^31)", "0000FFFF"),
        // CVE-2015-8080, CVE-2020-14147, CVE-2018-11219
        ("return struct.pack('>I2147483648', 1)", "larger than limit"),
        ("return struct.unpack('i4', 'abcd', 2^63)", "too short"),
        // CVE-2015-4335
        ("return select(2, loadstring(string.dump(function() end)))", "unexpected symbol"),
        ("\x1bLuaQ", "unexpected symbol"),
        // CVE-2021-32626, and other recursion on the native stack
        ("local t = {} t[1] = t return t", "reached lua stack limit"),
        ("local function f() coroutine.wrap(f)() end f()", "stack overflow"),
        ("local function f() string.gsub('a', 'a', f) end f()", "stack overflow"),
        // A line break must not start a second reply.
        ("error('a\\r\\n+b')", "a  +b"),
    ] {
        let reply = eval(&mut c, script).await;
        assert!(reply.contains(expected), "{script}: {reply}");
    }
    cluster.assert_all_run().expect("no node has exited");
}

#[tokio::test]
async fn a_stopped_script_leaves_nothing_for_the_next_one() {
    let (cluster, mut c) = setup("").await;
    let mut victim = to_leader(&cluster).await;
    let script = "for i = 1, 2000 do rawset(string, i, i) end rawset(redis, 'left', 1) while true do end";
    victim.send(&["EVAL", script, "1", "{q}a"]).await.expect("sent");
    assert!(kill(&mut c, &mut victim).await.starts_with("-ERR Script killed"));
    assert_eq!(eval(&mut c, "return redis.left").await, "nil");
}

mod system {
    use super::*;
    use weir_harness::resources::admit_heavy;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn scripts_handle_100_000_elements() {
        admit_heavy();
        check_collections(100_000, "").await;
    }

    /// Needs a free core: the server limits FUNCTION LOAD by wall time.
    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_library_may_have_9_000_functions() {
        admit_heavy();
        let (_cluster, mut c) = setup("").await;
        let library = "#!lua name=many\nfor i = 1, 9000 do redis.register_function('f' .. i, function() return i end) end";
        assert_eq!(call(&mut c, &["FUNCTION", "LOAD", library]).await, "many");
        assert_eq!(ask(&mut c, "FCALL f9000 0").await, "9000");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn one_megabyte_used_3_000_times_is_refused_within_2_gb() {
        admit_heavy();
        let (mut cluster, mut c) = setup("--maxmemory 500mb").await;
        for node in 0..3 {
            let pid = cluster.process(node).expect("it runs").pid().to_string();
            let capped =
                std::process::Command::new("prlimit").args(["--as=2147483648", "--pid", &pid]).status();
            assert!(capped.expect("prlimit from util-linux").success());
        }
        assert_eq!(call(&mut c, &["SET", "{q}big", &"x".repeat(1 << 20)]).await, "OK");
        let prefix = "local s, t = redis.call('get', '{q}big'), {} for i = 1, 3000 do t[i] = s end";
        for body in [
            "return t",
            "for i = 1, #t do t[i] = {ok = s} end return t",
            "pcall(cjson.encode, t)",
            "pcall(cmsgpack.pack, t)",
            "pcall(struct.pack, string.rep('s', #t), unpack(t))",
            "pcall(table.concat, t)",
            "redis.pcall('rpush', KEYS[2], unpack(t))",
            "for i = 1, #t do redis.pcall('xadd', KEYS[2], '*', 'f', s) end",
            "for i = 1, #t do redis.pcall('publish', 'channel', s) end",
            "for i = 1, #t do redis.pcall('setrange', KEYS[2] .. i, #s, 'x') end",
            "for i = 1, #t do pcall(redis.log, redis.LOG_WARNING, s) end",
            "for i = 1, #t do t[i] = '{q}big' end return redis.pcall('mget', unpack(t))",
        ] {
            assert_rolled_back(&mut c, &format!("{prefix} {body}"), ROLLED_BACK).await;
        }
        for repeated in ["GET {q}big", "EVAL return(redis.call('get',KEYS[1])) 1 {q}big"] {
            assert_eq!(ask(&mut c, "MULTI").await, "OK");
            assert_eq!(eval(&mut c, "redis.call('set', KEYS[1], 1)").await, "QUEUED");
            for _ in 0..3000 {
                assert_eq!(ask(&mut c, repeated).await, "QUEUED");
            }
            assert!(call(&mut c, &["EXEC"]).await.contains(ROLLED_BACK), "{repeated}");
            assert_eq!(ask(&mut c, "EXISTS {q}a").await, "0");
        }
        cluster.assert_all_run().expect("no node has exited");
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn concurrent_loads_all_succeed() {
        admit_heavy();
        weir_harness::resources::require_open_files(2000);
        let mut cluster = start(3, "").await;
        let mut clients = JoinSet::new();
        for n in 0..600 {
            let mut c = connect(&cluster, n % 3).await;
            clients.spawn(async move {
                let sha = call(&mut c, &["SCRIPT", "LOAD", &format!("return {n}")]).await;
                assert_eq!(call(&mut c, &["EVALSHA", &sha, "0"]).await, n.to_string(), "{sha}");
                if n < 60 {
                    let library = format!("#!lua name=l{n}\nredis.register_function('f{n}', function() end)");
                    assert_eq!(call(&mut c, &["FUNCTION", "LOAD", &library]).await, format!("l{n}"));
                }
            });
        }
        clients.join_all().await;
        for node in 0..3 {
            let log = cluster.process(node).expect("it runs").output();
            assert_eq!(log.lines().find(|line| line.contains("cannot be written")), None);
        }
    }
}
