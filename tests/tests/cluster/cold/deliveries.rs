//! Group reads without COUNT on a backlog that no reply can hold.

use super::{append, start_limited};
use weir_harness::connection::show;
use weir_harness::testing::{ask, ask_value, plain, script};

#[tokio::test]
async fn a_group_read_without_count_delivers_only_what_its_reply_holds() {
    const ENTRIES: usize = 20_000;
    let cluster = start_limited(1, 1).await;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=ENTRIES as u64).await;
    for (group, options, in_transaction) in [("a", "", false), ("b", "CLAIM 60000", false), ("c", "", true)] {
        script(&mut client, &format!("XGROUP CREATE s {group} 0 => OK")).await;
        let mut read = format!("XREADGROUP GROUP {group} c NOACK {options} STREAMS s >");
        if in_transaction {
            script(&mut client, &format!("MULTI => OK\n {read} => QUEUED")).await;
            read = "EXEC".to_owned();
        }
        let delivered = show(&ask_value(&mut client, &read).await).matches("-1, [v, ").count();
        assert!((15_000..ENTRIES).contains(&delivered), "{read}: {delivered} entries");
        let next = ask(&mut client, &format!("XREADGROUP GROUP {group} c COUNT 1 STREAMS s >")).await;
        assert!(
            next.contains(&format!("[{}-1, ", delivered + 1)),
            "{read}: {delivered} entries, then {next}"
        );
    }
}
