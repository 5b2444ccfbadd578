//! Runs the programs that the recipe for order per key links to.

use super::markdown::root;
use anyhow::Result;
use std::path::Path;
use std::process::Command;
use weir_harness::operator::Running;
use weir_harness::process::example_binary;
use weir_harness::testing::{PLAIN, start};

async fn check(program: &Path, arguments: &[String]) -> Result<()> {
    let cluster = start(1, PLAIN).await;
    let arguments = [arguments, &[format!("127.0.0.1:{}", cluster.plain_port(0))]].concat();
    let output = Running::spawn(program, &arguments, &[])?.finish().await?;
    assert!(output.success(), "{output}");
    let (ann, others): (Vec<_>, Vec<_>) = output.stdout.lines().partition(|line| line.starts_with("ann"));
    assert_eq!(ann, ["ann created failed", "ann created", "ann paid"], "{program:?}");
    assert_eq!(others, ["bob created"], "{program:?}");
    Ok(())
}

#[tokio::test]
async fn the_rust_recipe_keeps_the_order() -> Result<()> {
    check(&example_binary("ordered")?, &[]).await
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn the_java_and_go_recipes_keep_the_order() -> Result<()> {
    for build in ["jedis_program('Ordered')", "go_redis_program('ordered')"] {
        let script = format!("from lib import library_programs as p; print(*p.{build}, sep='\\n')");
        let built = Command::new(root().join(".venv/bin/python3"))
            .args(["-c", &script])
            .current_dir(root().join("ops"))
            .output()?;
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        let command: Vec<String> = String::from_utf8(built.stdout)?.lines().map(str::to_owned).collect();
        check(Path::new(&command[0]), &command[1..]).await?;
    }
    Ok(())
}

mod system {
    use super::{Path, Result, check, root};

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_node_recipe_keeps_the_order() -> Result<()> {
        check(Path::new("node"), &[root().join("tests/clients/node/ordered.mjs").display().to_string()]).await
    }
}
