//! Clients usually send their next command right after a reply. Yielding briefly lets those commands share one batch.
//!
//! Without this they fall into cohorts that take turns, and each cohort pays for a log entry or a quorum round of its own.

/// So many turns in a row without anything new end the wait. A turn takes microseconds when nothing else is to be done.
const IDLE_TURNS_MAX: usize = 4;

/// Waits until `gather`, which takes what is there and tells how much it has, has `expected`, or nothing more comes.
pub(crate) async fn gather_answered(expected: usize, mut gather: impl FnMut() -> usize) {
    let (mut gathered, mut idle_turns) = (gather(), 0);
    while gathered < expected && idle_turns < IDLE_TURNS_MAX {
        // Comes back after the sockets were looked at and whatever was ready had its turn.
        tokio::task::yield_now().await;
        let now = gather();
        idle_turns = if now == gathered { idle_turns + 1 } else { 0 };
        gathered = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn turns(expected: usize, coming: &[usize]) -> usize {
        let mut turns = 0;
        gather_answered(expected, || {
            turns += 1;
            coming.iter().take(turns).sum()
        })
        .await;
        turns
    }

    #[tokio::test]
    async fn it_ends_with_all_or_when_nothing_more_comes() {
        assert_eq!(turns(0, &[]).await, 1, "nobody was answered");
        assert_eq!(turns(3, &[1, 1, 1, 1]).await, 3);
        assert_eq!(turns(9, &[1, 0, 0, 0, 1]).await, 5 + IDLE_TURNS_MAX, "pauses do not end it");
        assert_eq!(turns(9, &[1]).await, 1 + IDLE_TURNS_MAX);
    }
}
