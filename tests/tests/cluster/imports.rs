//! HIMPORT: what a connection prepared, and the hashes that it makes of it.

use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::{ask, connect, key_led_by, plain, script, start};

/// Sends all lines at once.
async fn pipelined(c: &mut Connection, lines: &[String]) -> Vec<String> {
    for line in lines {
        c.send(&words(line)).await.expect("sent");
    }
    let mut answers = Vec::new();
    for _ in lines {
        answers.push(show(&c.receive().await.expect("an answer")));
    }
    answers
}

#[tokio::test]
async fn what_is_prepared_follows_transactions_and_stays_with_its_connection() {
    let cluster = start(3, "").await;
    let key = key_led_by(&cluster, 0).await;
    let (mut c, mut other) = (connect(&cluster, 0).await, connect(&cluster, 0).await);
    let none = "-ERR no such fieldset";
    let lines = [
        "HIMPORT PREPARE f b a".into(),
        format!("HIMPORT SET {key} f 1 2"),
        "MULTI".into(),
        "HIMPORT PREPARE f c".into(),
        format!("HIMPORT SET {key} f 3"),
        format!("HIMPORT SET {key} none 3"),
        "EXEC".into(),
        // Behind EXEC, and before it is answered.
        format!("HIMPORT SET {key} f 4"),
        format!("HGETALL {key}"),
    ];
    let answers = pipelined(&mut c, &lines).await;
    let exec = format!("[OK, OK, {none}]");
    assert_eq!(answers, ["OK", "OK", "OK", "QUEUED", "QUEUED", "QUEUED", &exec, "OK", "[c, 4]"]);
    assert_eq!(ask(&mut other, &format!("HIMPORT SET {key} f 5")).await, none);
    // A transaction that is not done prepares and forgets nothing.
    script(&mut c, &format!("WATCH {key} => OK")).await;
    assert_eq!(ask(&mut other, &format!("HSET {key} d 1")).await, "1");
    let given_up = "MULTI => OK\nHIMPORT PREPARE g x => QUEUED\nHIMPORT DISCARDALL => QUEUED\nEXEC => nil";
    script(&mut c, given_up).await;
    script(&mut c, &format!("HIMPORT SET {key} g 1 => {none}\nHIMPORT SET {key} f 5 => OK")).await;
    script(&mut c, &format!("RESET => RESET\nHIMPORT SET {key} f 5 => {none}\nHGETALL {key} => [c, 5]"))
        .await;
}

#[tokio::test]
async fn a_client_of_the_plain_port_prepares_once_for_all_nodes() {
    let cluster = start(3, "--plain-port {plain-port}").await;
    let mut c = plain(&cluster, 1).await;
    script(&mut c, "HIMPORT PREPARE f b a => OK").await;
    for node in 0..3 {
        let key = key_led_by(&cluster, node).await;
        let lines = [format!("HIMPORT SET {key} f 1 2"), format!("HGETALL {key}")];
        assert_eq!(pipelined(&mut c, &lines).await, ["OK", "[a, 2, b, 1]"]);
    }
}
