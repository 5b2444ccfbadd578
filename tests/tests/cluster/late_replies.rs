//! Messages that arrive late prove nothing about the present.

#![cfg(target_os = "linux")]

use std::time::Duration;
use weir_harness::slow::Conditions;
use weir_harness::testing::prepare_with_defaults;
use weir_tests::late_replies::{Read, Schedule};
use weir_tests::linearizability::log::Log;

/// `WEIR_LATE_REPLY_TRIALS` sets the number of conclusive trials. A stale read fails the test in any trial.
#[tokio::test]
async fn late_replies_do_not_let_a_deposed_leader_serve_reads() {
    let wanted: usize = std::env::var("WEIR_LATE_REPLY_TRIALS")
        .map_or(Read::ALL.len(), |text| text.parse().expect("a number"));
    let mut cluster = prepare_with_defaults(3, "--shards 1");
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    cluster.start_all().await.unwrap();

    let (mut trials, mut conclusive, mut stale) = (0, 0, Vec::new());
    let mut misses_in_a_row = 0;
    while conclusive < wanted && trials < 3 * wanted + 40 {
        let tag = format!("trial{trials}");
        let read = Read::ALL[conclusive % Read::ALL.len()];
        let is_patient = misses_in_a_row >= 2;
        let schedule = Schedule {
            read,
            pause_after: Duration::from_millis(90),
            gap: Duration::from_millis(12),
            is_patient,
        };
        let trial = schedule.run(&mut cluster, conditions.gates(), &Log::default(), &tag).await.unwrap();
        trials += 1;
        if trial.is_conclusive() {
            conclusive += 1;
            misses_in_a_row = 0;
        } else {
            misses_in_a_row += 1;
            println!("inconclusive: {schedule:?}, {trial:?}");
        }
        stale.extend(trial.stale);
    }

    let summary = format!("{trials} trials, {conclusive} conclusive, {} with stale reads", stale.len());
    println!("{summary}");
    assert!(stale.is_empty(), "{summary}:\n{}", stale.join("\n"));
    assert_eq!(conclusive, wanted, "{summary}");
}
