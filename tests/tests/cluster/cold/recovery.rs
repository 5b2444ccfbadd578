//! `weir recover` with block files.

use super::{append, assert_entries, block_files, start_limited, wait_cold};
use anyhow::Result;
use weir_harness::testing::{plain, script};

#[tokio::test]
async fn recovery_prefers_the_copy_with_intact_block_files() -> Result<()> {
    let mut cluster = start_limited(3, 1).await;
    append(&mut plain(&cluster, 0).await, &["s"], 1..=3000).await;
    for node in [0, 1] {
        wait_cold(&cluster, node, 3000).await;
        script(&mut plain(&cluster, node).await, "SAVE => OK").await;
    }
    cluster.wait_healthy(0).await?;
    cluster.end_all();
    let file = &block_files(&cluster, 0)[0].0;
    let mut bytes = std::fs::read(file)?;
    bytes[1000] ^= 1;
    std::fs::write(file, bytes)?;

    let (damaged, intact) = (cluster.data(0), cluster.data(1));
    let alone = cluster.weir(0, &format!("recover --dir {} --yes", damaged.display())).await?;
    assert!(alone.code == Some(1) && alone.stderr.contains("no complete copy"), "{alone}");
    let both = format!("recover --dir {} --dir {} --yes --json", damaged.display(), intact.display());
    let report = cluster.weir(0, &both).await?.json()?;
    assert_eq!(report["shards"][0]["source"].as_str(), intact.to_str(), "{report}");
    assert!(report["warnings"].to_string().contains("damaged block files"), "{report}");
    cluster.start_node(0).await?;
    assert_entries(&mut plain(&cluster, 0).await, "s", 1..=3000).await;
    Ok(())
}
