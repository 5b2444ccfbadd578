//! Who may use the console, and what it leaves to the probes.

use super::Http;
use crate::listing::{STREAMS, write};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use weir_harness::testing::{PLAIN, ask, column, plain, start, wait_until};

const READS: [&str; 13] = [
    "stream?key=b",
    "consumers?key=b&group=g",
    "pending?key=b&group=g",
    "policy?key=b&group=g",
    "timers?key=b",
    "jobs?key=b&group=g&state=waiting",
    "job?key=b&group=g&id=1",
    "dead-letter-summary?key=b",
    "dead-letters?key=b",
    "entries?key=b",
    "value?key=b&id=1-1&field=0",
    "cluster",
    "streams",
];

fn actions() -> [(&'static str, serde_json::Value); 7] {
    [
        ("actions/claim", json!({"key": "b", "group": "g", "to": "x", "confirm": true})),
        ("actions/ack", json!({"key": "b", "group": "g", "confirm": true})),
        ("actions/replay", json!({"key": "b", "confirm": true})),
        ("actions/purge", json!({"key": "b", "confirm": true})),
        ("actions/trim", json!({"key": "b", "keep": 0, "confirm": true})),
        ("actions/set-position", json!({"key": "b", "group": "g", "id": "0", "confirm": true})),
        (
            "actions/delete-consumer",
            json!({"key": "b", "group": "g", "consumer": "ann", "expect": 2, "confirm": true}),
        ),
    ]
}

#[tokio::test]
async fn every_route_needs_a_login_and_follows_the_users_rules() {
    let cluster = start(1, &format!("{PLAIN} --requirepass secret --metrics-login")).await;
    let (mut c, anonymous) = (plain(&cluster, 0).await, Http::new(&cluster, 0));
    write(&mut c, &format!("AUTH secret{STREAMS}; ACL SETUSER eve on >pw +@stream +@read ~a")).await;
    write(&mut c, "ACL SETUSER reader on >pw +@read +@stream %R~*").await;
    let (eve, reader) = (anonymous.log_in("eve", "pw").await, anonymous.log_in("reader", "pw").await);
    // "default:wrong", and then "default:secret".
    let wrong = anonymous.with("Authorization", "Basic ZGVmYXVsdDp3cm9uZw==");
    let admin = anonymous.with("Authorization", "Basic ZGVmYXVsdDpzZWNyZXQ=");

    for stranger in [&anonymous, &wrong, &anonymous.with("Authorization", "Bearer guess")] {
        for route in READS.into_iter().chain(["session"]) {
            assert_eq!(stranger.get(route).await.refusal(), "401 unauthenticated", "{route}");
        }
        for (route, body) in actions() {
            assert_eq!(stranger.post(route, &body).await.refusal(), "401 unauthenticated", "{route}");
        }
    }
    assert!(ask(&mut c, "ACL LOG 1").await.contains("name=weir-console"));
    for route in READS {
        assert_eq!(admin.get(route).await.status, 200, "{route}");
    }
    assert_eq!(column(&eve.get("streams").await.ok()["streams"], "key"), json!(["a"]));
    assert_eq!(eve.get(READS[0]).await.refusal(), "404 not-found");
    for route in READS[1..12].iter().chain(&["entries?key=a&db=2"]) {
        assert_eq!(eve.get(route).await.refusal(), "403 no-permission", "{route}");
    }
    for (route, mut body) in actions() {
        assert_eq!(eve.post(route, &body).await.refusal(), "403 no-permission", "{route}");
        body["confirm"] = false.into();
        assert_eq!(reader.post(route, &body).await.refusal(), "403 no-permission", "{route}");
    }
    assert!(ask(&mut c, "ACL LOG 1").await.contains("reader"));
    assert_eq!(admin.get("pending?key=b&group=g").await.ok()["pending"][1]["consumer"], "ann");

    for (caller, status) in [(&anonymous, 401), (&wrong, 401), (&eve, 403), (&admin, 200)] {
        assert_eq!(caller.request("GET", "/metrics", "").await.status, status);
        assert_eq!(caller.request("GET", "/readyz", "").await.status, 200);
    }

    // New rules apply to an existing login, and a new password or a logout ends it.
    write(&mut c, "ACL SETUSER eve ~b").await;
    assert_eq!(eve.get("entries?key=b").await.status, 200);
    for change in ["SETUSER eve resetpass >other", "SETUSER eve off", "DELUSER eve"] {
        write(&mut c, "ACL SETUSER eve on >pw").await;
        let eve = anonymous.log_in("eve", "pw").await;
        write(&mut c, &format!("ACL {change}")).await;
        assert_eq!(eve.get("session").await.status, 401, "{change}");
    }
    assert_eq!(reader.request("DELETE", "/api/v1/session", "").await.status, 204);
    assert_eq!(reader.get("session").await.status, 401);
}

#[tokio::test]
async fn without_a_password_other_sites_cannot_use_the_api() {
    let cluster = start(1, PLAIN).await;
    let (mut c, http) = (plain(&cluster, 0).await, Http::new(&cluster, 0));
    write(&mut c, STREAMS).await;
    let rebound = http.with("Host", "rebound.example").with("Origin", "http://rebound.example");
    for (caller, refusal) in [
        (http.with("Origin", "http://other.example"), "403 cross-origin"),
        (http.with("Origin", "http://localhost:1"), "403 cross-origin"),
        (http.with("Origin", "null"), "403 cross-origin"),
        (http.with("Sec-Fetch-Site", "same-site"), "403 cross-origin"),
        (http.with("Content-Type", "text/plain"), "415 invalid"),
        (rebound.clone(), "403 unknown-host"),
        (http.with("Host", "127.0.0.1.rebound.example"), "403 unknown-host"),
    ] {
        for (route, body) in actions().into_iter().chain([("session", json!({"password": ""}))]) {
            assert_eq!(caller.post(route, &body).await.refusal(), refusal, "{route}");
        }
    }
    assert_eq!(rebound.get("streams").await.refusal(), "403 unknown-host");
    assert_eq!(rebound.request("GET", "/metrics", "").await.status, 200);
    for host in ["localhost", "127.0.0.1:8080", "[::1]:8080"] {
        let own = http.with("Host", host).with("Origin", &format!("http://{host}"));
        assert_eq!(own.get("stream?key=b").await.ok()["pending"], 2);
    }
    let page = http.request("GET", "/console/", "").await;
    assert!(page.head.contains("default-src 'none'") && page.head.contains("frame-ancestors 'none'"));
}

#[tokio::test]
async fn the_console_can_be_turned_off() {
    let cluster = start(1, "--console=false").await;
    for (path, status) in [("/console/", 404), ("/api/v1/streams", 404), ("/metrics", 200)] {
        assert_eq!(Http::new(&cluster, 0).request("GET", path, "").await.status, status, "{path}");
    }
}

#[tokio::test]
async fn probes_are_served_while_console_requests_hang() {
    let cluster = start(1, "").await;
    let http = Http::new(&cluster, 0);
    // More requests than the port has connections, each waiting for a body that never comes.
    let head = "POST /api/v1/session HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n";
    let mut hanging = Vec::new();
    for _ in 0..100 {
        hanging.push(TcpStream::connect(("127.0.0.1", http.port)).await.unwrap());
        hanging.last_mut().unwrap().write_all(head.as_bytes()).await.unwrap();
        assert_eq!(http.request("GET", "/healthz", "").await.status, 200);
    }
    assert_eq!(http.get("streams").await.refusal(), "429 busy");
    for path in ["/readyz", "/metrics"] {
        assert_eq!(http.request("GET", path, "").await.status, 200);
    }
    drop(hanging);
    wait_until("the console serves again", async || http.get("streams").await.status == 200).await;
}
