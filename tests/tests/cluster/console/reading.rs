//! Pages of entries and pending entries.

use super::Http;
use crate::listing::write;
use serde_json::{Value, json};
use std::time::Duration;
use weir_harness::testing::{PLAIN, column, plain, start};

#[tokio::test]
async fn pages_cover_a_stream_once_and_stay_small_whatever_its_values() {
    let cluster = start(1, PLAIN).await;
    let (mut c, http) = (plain(&cluster, 0).await, Http::new(&cluster, 0));
    let large: Vec<u8> = (0..3_000_000_u32).map(|n| n as u8).collect();
    for n in 1..=40 {
        let (id, value) = (format!("{n}-0"), if n > 35 { &large[..] } else { b"<b>" });
        let command: [&[u8]; 5] = [b"XADD", b"k\xff", id.as_bytes(), b"f\n", value];
        c.call(&command, Duration::from_secs(60)).await.unwrap();
    }
    let key = "key=k%5Cxff";
    assert_eq!(http.get("streams").await.ok()["streams"][0]["key"], r"k\xff");

    let (mut ids, mut sizes, mut max) = (Vec::new(), Vec::new(), json!("99"));
    while let Some(from) = max.as_str() {
        let response = http.get(&format!("entries?{key}&max={from}&count=20")).await;
        assert!(response.body.len() < 10_000);
        let mut page = response.ok();
        sizes.push(page["entries"].as_array().unwrap().len());
        ids.extend(column(&page["entries"], "id").as_array().unwrap().clone());
        max = page["next"].take();
    }
    assert_eq!(ids, (1..=40).rev().map(|n| json!(format!("{n}-0"))).collect::<Vec<_>>());
    assert_eq!(sizes[0], 2, "a third large entry would exceed the page's budget");

    for n in 41..=45 {
        c.call(&[&b"XADD"[..], b"k\xff", n.to_string().as_bytes(), b"f", b"v"], Duration::from_secs(60))
            .await
            .unwrap();
    }
    let larger = vec![0; 20_000_000];
    c.call(&[&b"XADD"[..], b"k\xff", b"46", b"f", &larger], Duration::from_secs(60)).await.unwrap();
    c.call(&[&b"XADD"[..], b"k\xff", b"47", b"f", b"v"], Duration::from_secs(60)).await.unwrap();
    for (max, next) in [(47, 46), (46, 45)] {
        let page = http.get(&format!("entries?{key}&max={max}")).await.ok();
        assert_eq!(page["next"], format!("{next}-{}", u64::MAX), "a huge entry gets its own page");
    }

    let field = async |id| -> Value {
        http.get(&format!("entries?{key}&id={id}")).await.ok()["entries"][0]["fields"][0].take()
    };
    assert_eq!(
        field(1).await,
        json!({"name": r"f\x0a", "encoding": "text", "value": "<b>", "bytes": 3, "truncated": false})
    );
    assert_eq!(field(40).await["encoding"], "hex");
    let download = http.get(&format!("value?{key}&id=40&field=0")).await;
    assert!(download.body == large && download.head.contains("application/octet-stream"));

    write(
        &mut c,
        "SET text v; XADD s 1-0 f v; XADD s 2-0 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g a STREAMS s >",
    )
    .await;
    write(&mut c, "XNACK s g FAIL IDS 1 2-0").await;
    for (query, id, more) in [("count=1", "1-0", true), ("after=1-0", "2-0", false)] {
        let page = http.get(&format!("pending?key=s&group=g&{query}")).await.ok();
        assert_eq!(json!([column(&page["pending"], "id"), page["more"]]), json!([[id], more]));
    }
    for (route, refusal) in [
        ("entries?key=text", "400 invalid"),
        ("entries?key=s&count=0", "400 invalid"),
        ("entries?key=s&db=16", "400 invalid"),
        ("entries", "400 invalid"),
        ("streams?sort=color", "400 invalid"),
        ("consumers?key=s&group=none", "404 not-found"),
        ("value?key=s&id=1&field=1", "404 not-found"),
        ("nothing", "404 not-found"),
    ] {
        assert_eq!(http.get(route).await.refusal(), refusal, "{route}");
    }
}
