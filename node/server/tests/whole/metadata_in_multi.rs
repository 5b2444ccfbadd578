//! SCRIPT LOAD, FUNCTION LOAD, CONFIG SET and ACL SETUSER inside MULTI.

use crate::connection::{Client, Server};
use crate::scripts::ask;
use weir_script::source::sha1_hex;

const SCRIPT: &str = "return redis.call('INCR', KEYS[1])";
const LIBRARY: &str = "#!lua name=l\nredis.register_function('f', function() return 7 end)";

async fn exec(c: &mut Client, commands: &[&[&str]]) -> String {
    assert_eq!(c.ask("MULTI").await, "OK");
    for command in commands {
        assert_eq!(ask(c, command).await, "QUEUED", "{command:?}");
    }
    c.ask("EXEC").await
}

#[tokio::test]
async fn later_commands_of_the_transaction_see_the_change() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    let sha = sha1_hex(SCRIPT.as_bytes());
    let (exists, run): (&[&str], &[&str]) = (&["SCRIPT", "EXISTS", &sha], &["EVALSHA", &sha, "1", "n"]);
    let loaded = exec(&mut c, &[exists, &["SCRIPT", "LOAD", SCRIPT], run, exists, &["GET", "n"]]).await;
    assert_eq!(loaded, format!("[[0] {sha} 1 [1] 1]"));
    let flushed = exec(&mut c, &[run, &["SCRIPT", "FLUSH"], run, exists]).await;
    assert_eq!(flushed, "[2 OK -NOSCRIPT No matching script. Please use EVAL. [0]]");

    let get: &[&str] = &["CONFIG", "GET", "slowlog-max-len"];
    let configured = exec(&mut c, &[get, &["CONFIG", "SET", "slowlog-max-len", "5"], get]).await;
    assert_eq!(configured, "[[slowlog-max-len 128] OK [slowlog-max-len 5]]");
    let failed = exec(&mut c, &[&["CONFIG", "SET", "maxmemory", "much"], &["INCR", "n"]]).await;
    assert!(failed.starts_with("[-ERR CONFIG SET failed") && failed.ends_with(" 3]"), "{failed}");
    assert_eq!(exec(&mut c, &[&["ACL", "SETUSER", "ann"], &["ACL", "USERS"]]).await, "[OK [ann default]]");

    assert_eq!(exec(&mut c, &[&["FUNCTION", "LOAD", LIBRARY]]).await, "[l]");
    c.send("MULTI\nFCALL f 0\nFUNCTION DELETE l\nEXEC\nFCALL f 0").await;
    assert_eq!(c.answers(5).await[3..], ["[7 OK]", "-ERR Function not found"]);
}

#[tokio::test]
async fn an_aborted_transaction_changes_nothing() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    c.ask("WATCH n").await;
    c.ask("SET n 1").await;
    let changes: [&[&str]; 2] = [&["SCRIPT", "LOAD", SCRIPT], &["CONFIG", "SET", "slowlog-max-len", "5"]];
    assert_eq!(exec(&mut c, &changes).await, "nil");
    assert_eq!(ask(&mut c, &["SCRIPT", "EXISTS", &sha1_hex(SCRIPT.as_bytes())]).await, "[0]");
    assert_eq!(c.ask("CONFIG GET slowlog-max-len").await, "[slowlog-max-len 128]");

    let refused = exec(&mut c, &[&["INCR", "n"], &["FUNCTION", "LOAD", LIBRARY], &["FCALL", "f", "0"]]).await;
    assert!(refused.starts_with("-EXECABORT ") && refused.contains("FCALL cannot follow"), "{refused}");
    assert_eq!((c.ask("GET n").await, c.ask("FUNCTION LIST").await), ("1".into(), "[]".into()));
}
