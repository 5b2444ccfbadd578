//! The instantaneous rates in INFO, which are computed from the last two samples of the counters.

use super::metrics::Metrics;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use weir_env::Env;
use weir_env::time::sleep;

const INTERVAL: Duration = Duration::from_secs(1);

/// The latest rates of commands and network traffic.
#[derive(Debug, Clone, Default)]
pub struct Rates(Arc<Mutex<Samples>>);

#[derive(Debug, Default)]
struct Samples {
    at: Duration,
    last: [u64; 3],
    rates: [f64; 3],
}

impl Rates {
    /// Commands, bytes read and bytes written per second.
    pub fn get(&self) -> [f64; 3] {
        self.0.lock().rates
    }

    fn sample(&self, now: Duration, counts: [u64; 3]) {
        let mut samples = self.0.lock();
        let seconds = now.saturating_sub(samples.at).as_secs_f64();
        if seconds > 0.0 {
            let last = samples.last;
            samples.rates = std::array::from_fn(|i| counts[i].saturating_sub(last[i]) as f64 / seconds);
        }
        (samples.at, samples.last) = (now, counts);
    }
}

/// Samples the counters every second, until the node stops.
pub async fn run(env: Env, metrics: Arc<Metrics>, rates: Rates) {
    loop {
        let commands = metrics.commands().iter().map(|(_, c)| c.latency.count()).sum();
        let counts = [commands, metrics.input_bytes.get(), metrics.output_bytes.get()];
        rates.sample(env.clock.mono(), counts);
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_the_growth_per_second_between_two_samples() {
        let rates = Rates::default();
        rates.sample(Duration::from_secs(1), [10, 0, 0]);
        rates.sample(Duration::from_secs(3), [30, 100, 0]);
        assert_eq!(rates.get(), [10.0, 50.0, 0.0]);
    }
}
