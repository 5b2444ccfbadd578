//! `weir dev -- COMMAND`, with and without `--faults`. The programs of `docs/testing.md` run with the worker libraries' tests.

use anyhow::Result;
use serde_json::Value;
use tokio::process::Command;
use weir_harness::ports::free_ports;
use weir_harness::process::weir_binary;
use weir_harness::testing::assert_has;

/// Runs `weir dev` with a shell script in which `$0` is the binary. Returns the exit code, the output and the messages.
async fn dev(flags: &str, script: &str) -> Result<(Option<i32>, String, String)> {
    let (weir, port) = (weir_binary()?, free_ports(3).to_string());
    let mut command = Command::new(&weir);
    command
        .args(["dev", "--port", &port])
        .args(flags.split_whitespace())
        .args(["--", "sh", "-ec", script])
        .arg(&weir);
    let output = command.stdin(std::process::Stdio::null()).kill_on_drop(true).output().await?;
    Ok((output.status.code(), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

#[tokio::test]
async fn the_command_gets_the_url_with_its_password_and_decides_the_exit_code() -> Result<()> {
    let (code, output, messages) = dev("--nodes 1 --requirepass a@b/c", r#""$0" streams; exit 7"#).await?;
    assert_eq!(code, Some(7), "{messages}");
    assert!(output.starts_with("No streams") && !messages.contains("a%40b"), "{output}{messages}");
    // A signal to `weir dev` is passed on.
    assert_eq!(dev("--nodes 1", "kill $PPID; exec sleep 600").await?.0, Some(128 + 15));
    Ok(())
}

#[tokio::test]
async fn faults_are_refused_where_they_cannot_work() -> Result<()> {
    let (code, _, messages) = dev("--faults --nodes 2", "true").await?;
    assert_eq!(code, Some(1));
    assert_has(&messages, "at least three nodes");
    assert_has(&dev("--faults --peer-port 1", "true").await?.2, "leave out peer-port");
    let start = Command::new(weir_binary()?).args(["start", "--faults"]).output().await?;
    assert_has(&String::from_utf8(start.stderr)?, "unexpected argument '--faults'");
    Ok(())
}

#[tokio::test]
async fn the_report_is_the_last_line_whatever_the_nodes_and_the_command_print() -> Result<()> {
    for (log, earlier) in [("info", "stopping"), ("off", "unfinished")] {
        let flags = format!("--faults --seed 1 --json --log {log}");
        let (code, _, messages) = dev(&flags, "printf unfinished >&2; exit 7").await?;
        assert_eq!(code, Some(7), "{messages}");
        let (before, last) = messages.trim_end().rsplit_once('\n').unwrap_or_default();
        assert_has(before, earlier);
        assert_eq!(serde_json::from_str::<Value>(last)?["seed"], 1);
    }
    Ok(())
}

#[tokio::test]
async fn the_rust_client_adds_each_job_once_through_lost_replies_and_the_failure_of_a_node() -> Result<()> {
    let script = r#"for n in $(seq 25); do echo "{\"n\": $n}" | "$0" publish jobs --create --jsonl >&2; done
                    "$0" streams jobs --json"#;
    let (code, output, messages) = dev("--faults --seed 1 --json", script).await?;
    assert_eq!(code, Some(0), "{messages}");
    assert_eq!(serde_json::from_str::<Value>(&output)?["totals"]["length"], 25);
    let report: Value = serde_json::from_str(messages.lines().last().unwrap_or_default())?;
    let count = |fault: &str| report["faults"][fault].as_u64().unwrap_or(0);
    assert!(count("lost-reply") > 0 && count("failover") + count("frozen-node") > 0, "{report}");
    assert_eq!(report["unsafe_writes"], serde_json::json!([]));
    Ok(())
}
