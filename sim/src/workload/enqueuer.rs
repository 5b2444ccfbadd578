//! Pipelines a job's data and then the job through a plain port, while a consumer waits for the job and looks up its data.

use rand::RngExt;
use weir_checker::reply::Fate;
use weir_client::key_slot;
use weir_resp::ErrorKind;

use super::{Worker, command, in_script};
use crate::invariants::jobs_follow_their_data::{NAME, check};

/// The clients' name for the node that they ask.
const ROUTE: &str = "jobs";

pub(super) async fn run(mut producer: Worker, mut consumer: Worker) {
    producer.client.set_plain();
    consumer.client.set_plain();
    while producer.again().await {
        let token = producer.stage.recorder.token();
        let (data, queue) = (format!("job:{token}"), format!("jobs:{token}:queue"));
        // Commands for one slot can reach their leader in one call, and it may reject only the first.
        if key_slot(data.as_str()) == key_slot(queue.as_str()) {
            continue;
        }
        let (enqueue, take) = draw(&mut producer, &data, &queue);
        let mut is_full = false;
        let note = |_, fate| {
            is_full |=
                matches!(fate, Fate::Refused(error) if ErrorKind::of(&error) == ErrorKind::OutOfMemory);
        };
        let (sent, found) = tokio::join!(
            biased;
            Box::pin(producer.client.pipeline(ROUTE, &enqueue, note)),
            Box::pin(look_up(&mut consumer, &take, &data)),
        );
        producer.stage.recorder.count_call();
        producer.stage.trace.line(&producer.name, format_args!("enqueue {data} > {sent:?}, data {found:?}"));
        // As in Redis, a command that gets `OOM` does not stop the rest of its pipeline.
        if let Some(Fate::Done(exists)) = found.filter(|_| !is_full)
            && let Err(text) = check(&data, &exists)
        {
            producer.stage.recorder.violation(NAME, text);
        }
    }
}

/// Returns the producer's pipeline and the consumer's blocking command.
fn draw(producer: &mut Worker, data: &str, queue: &str) -> (Vec<Vec<String>>, Vec<String>) {
    let rng = producer.client.rng();
    let (add, take) = match rng.random_range(0..3u32) {
        0 => (format!("LPUSH {queue} j"), format!("BRPOP {queue} 0.3")),
        1 => (format!("ZADD {queue} 1 j"), format!("BZPOPMIN {queue} 0.3")),
        _ => (format!("XADD {queue} * f j"), format!("XREAD BLOCK 300 STREAMS {queue} 0")),
    };
    let (set, add) = (command(&format!("SET {data} v")), command(&add));
    let enqueue = match rng.random_range(0..4u32) {
        0 => vec![in_script(data, &[set]), in_script(queue, &[add])],
        1 => vec![set, command("MULTI"), add, command("EXEC")],
        _ => vec![set, add],
    };
    (enqueue, command(&take))
}

/// Waits for the job, and then asks whether its data exists. Returns `None` if no job arrived.
async fn look_up(consumer: &mut Worker, take: &[String], data: &str) -> Option<Fate> {
    let taken = consumer.client.attempt(ROUTE, take).await;
    if !matches!(&taken, Fate::Done(job) if !job.is_nil()) {
        return None;
    }
    Some(consumer.client.attempt(ROUTE, &["EXISTS", data]).await)
}
