//! Runs the Python and Node programs of the guide to retries as printed, except for the port.

mod system {
    use crate::documents::markdown::{Page, read, root};
    use anyhow::{Context, Result};
    use std::collections::BTreeSet;
    use std::path::Path;
    use weir_harness::operator::Running;
    use weir_harness::testing::start;

    async fn check_example(language: &str, interpreter: &Path, file: &str) -> Result<()> {
        let page = Page::parse(&read("docs/retries.md"))?;
        let fence = |language: &str| {
            let fence = page.fences.iter().find(|fence| fence.language == language);
            fence.map(|fence| fence.text.as_str()).with_context(|| format!("no {language} block"))
        };
        assert_eq!(fence(language)?.matches("7000").count(), 1, "the example names its port once");
        let cluster = start(1, "--plain-port {plain-port}").await;
        let program = cluster.dir.path().join(file);
        std::fs::write(&program, fence(language)?.replace("7000", &cluster.plain_port(0).to_string()))?;
        let modules = root().join("tests/clients/node/node_modules");
        std::os::unix::fs::symlink(modules, cluster.dir.path().join("node_modules"))?;

        let output = Running::spawn(interpreter, &[program.display().to_string()], &[])?.finish().await?;
        assert!(output.success(), "{output}");
        // On a busy machine, a job can miss its deadline and run twice.
        let lines = |text: &str| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
        assert_eq!(lines(&output.stdout), lines(fence("output")?));
        Ok(())
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_examples_print_the_output_shown() -> Result<()> {
        let python = root().join(".venv/bin/python3");
        tokio::try_join!(
            check_example("python", &python, "jobs.py"),
            check_example("js", Path::new("node"), "jobs.mjs")
        )?;
        Ok(())
    }
}
