//! Runs the programs and commands of the tutorial, the recipes and other guides, and compares their output with the page.

mod system {
    use crate::documents::{Tools, follow};
    use weir_harness::testing::http_get;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_tutorial_finishes_every_job_through_a_node_failure() {
        let terminal = follow("docs/tutorial.md", Tools::Installed).await;
        let replies = terminal.call(&["EXISTS outbox", "XLEN outbox", "XLEN {outbox}:dead"]).await;
        assert_eq!(replies, ["1", "0", "0"]);
        let (status, _) = http_get(terminal.admin_port(), "/console/").await;
        assert!(status.contains("200"), "{status}");
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_standby_runbook_ends_with_a_pair_that_has_every_write() {
        let terminal = follow("docs/standby.md", Tools::Installed).await;
        assert_eq!(terminal.call(&["XLEN orders"]).await, ["3"]);
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_guide_to_priorities_leaves_the_bulk_job_and_the_filtered_entry() {
        let terminal = follow("docs/priorities.md", Tools::Installed).await;
        let read = "XREADGROUP GROUP billing w2 STREAMS events >";
        let replies =
            terminal.call(&["XLEN events", read, "XREADGROUP GROUP senders w2 STREAMS mail >"]).await;
        assert_eq!(replies[0], "2");
        assert!(!replies[1].contains("login") && replies[2].contains("newsletter"), "{replies:?}");
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_guide_to_receipts_commits_each_job_once() {
        let terminal = follow("docs/receipts.md", Tools::Installed).await;
        let replies = terminal.call(&["XLEN {orders}:invoices", "XPENDING orders billing - + 1"]).await;
        assert_eq!(replies, ["2", "[]"]);
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_recipes_print_the_output_shown() {
        let terminal = follow("docs/recipes.md", Tools::Installed).await;
        assert_eq!(terminal.call(&["XPENDING images workers - + 1", "GET {lock}:token"]).await, ["[]", "2"]);
    }
}
