//! Lets the server retry, dead-letter and schedule jobs. Exits once all three jobs are finished.
//!
//! ```sh
//! cargo run -p weir-client --example retries -- 127.0.0.1:7001
//! ```

use std::time::Duration;
use weir_client::{Client, Due, EntryId, Error, GroupStart, Policy};

const JOBS: &str = "example-jobs";
const DEAD: &str = "{example-jobs}:dead";

#[tokio::main]
async fn main() -> Result<(), Error> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7001".to_owned());
    let client = Client::connect([address]).await?;
    client.del([JOBS, DEAD]).await?;
    client.xgroup_create(JOBS, "mailers", GroupStart::First).await?;
    let policy = Policy::default()
        .ack_wait(Duration::from_secs(30))
        .backoff([100, 300].map(Duration::from_millis))
        .deliveries_max(3)
        .dead_letters(DEAD);
    client.xgroup_set_policy(JOBS, "mailers", &policy).await?;

    client.xadd(JOBS).field("job", "welcome").await?;
    client.xadd(JOBS).field("job", "poison").await?;
    client.xschedule(JOBS, "reminder-1", Due::In(Duration::from_secs(1)), [("job", "reminder")]).await?;

    let worker = client
        .worker(JOBS, "mailers", "mailer-1")
        .run(|delivery| async move {
            let job = delivery.entry.get_str("job").unwrap_or_default();
            println!("{job}: delivery {}", delivery.deliveries);
            if job == "poison" { Err("cannot send") } else { Ok(()) }
        })
        .await?;

    while client.xschedule_len(JOBS).await? > 0
        || client.xinfo_groups(JOBS).await?.iter().any(|group| group.pending > 0 || group.lag != Some(0))
    {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    worker.stop().await?;
    for letter in client.xrange(DEAD, EntryId::MIN, EntryId::MAX).await? {
        let field = |name| letter.get_str(name).unwrap_or_default();
        println!("dead letter: {} after {} deliveries", field("job"), field("dead-deliveries"));
    }
    Ok(())
}
