//! Collects samples into families, which the `prometheus` crate encodes.

use prometheus::TextEncoder;
use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;
use weir_metrics::Histogram;

pub(super) type Labels<'a> = [(&'a str, &'a dyn Display)];

/// The value of a sample. A `Duration` counts in seconds.
pub(super) trait Value {
    fn number(self) -> f64;
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl Value for $number {
            fn number(self) -> f64 {
                self as f64
            }
        }
    )*};
}
numbers!(u8, u32, u64, u128, usize, i64, f64);

impl Value for bool {
    fn number(self) -> f64 {
        u8::from(self).into()
    }
}

impl Value for Duration {
    fn number(self) -> f64 {
        // One division rounds once, so 0.1 s is printed as 0.1.
        self.as_micros() as f64 / 1e6
    }
}

/// Takes samples in any order. Families are printed in the order of their first samples.
#[derive(Default)]
pub(super) struct Page {
    families: Vec<MetricFamily>,
    positions: BTreeMap<&'static str, usize>,
}

impl Page {
    pub(super) fn gauge(&mut self, name: &'static str, help: &str, labels: &Labels<'_>, value: impl Value) {
        let mut gauge = proto::Gauge::default();
        gauge.set_value(value.number());
        self.add(name, MetricType::GAUGE, help, labels, |metric| metric.set_gauge(gauge));
    }

    pub(super) fn counter(&mut self, name: &'static str, help: &str, labels: &Labels<'_>, value: impl Value) {
        let mut counter = proto::Counter::default();
        counter.set_value(value.number());
        self.add(name, MetricType::COUNTER, help, labels, |metric| metric.set_counter(counter));
    }

    /// Each row has an upper bound and the count at or below it. The last has no bound, and counts all values.
    pub(super) fn buckets<V: Value>(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &Labels<'_>,
        rows: impl Iterator<Item = (Option<V>, u64)>,
        sum: V,
    ) {
        let (mut histogram, mut buckets) = (proto::Histogram::default(), Vec::new());
        for (bound, count) in rows {
            let Some(bound) = bound else {
                // The encoder prints this as the `+Inf` bucket too.
                histogram.set_sample_count(count);
                break;
            };
            let mut bucket = proto::Bucket::default();
            bucket.set_upper_bound(bound.number());
            bucket.set_cumulative_count(count);
            buckets.push(bucket);
        }
        histogram.set_bucket(buckets);
        histogram.set_sample_sum(sum.number());
        self.add(name, MetricType::HISTOGRAM, help, labels, |metric| metric.set_histogram(histogram));
    }

    pub(super) fn histogram(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &Labels<'_>,
        values: &Histogram,
    ) {
        let scale = |value: u64| {
            if values.is_time() { Duration::from_micros(value).number() } else { value.number() }
        };
        let rows = values.cumulative().into_iter().map(|(bound, count)| (bound.map(scale), count));
        self.buckets(name, help, labels, rows, scale(values.sum()));
    }

    pub(super) fn finish(self) -> String {
        TextEncoder::new().encode_to_string(&self.families).expect("every family has a name and a sample")
    }

    fn add(
        &mut self,
        name: &'static str,
        kind: MetricType,
        help: &str,
        labels: &Labels<'_>,
        set_value: impl FnOnce(&mut Metric),
    ) {
        let position = *self.positions.entry(name).or_insert_with(|| {
            let mut family = MetricFamily::default();
            family.set_name(name.to_owned());
            family.set_help(help.to_owned());
            family.set_field_type(kind);
            self.families.push(family);
            self.families.len() - 1
        });
        let pairs = labels.iter().map(|(name, value)| {
            let mut pair = LabelPair::default();
            pair.set_name((*name).to_owned());
            let value = value.to_string();
            pair.set_value(if is_safe(&value) { value } else { weir_admin::printable(value.as_bytes()) });
            pair
        });
        let mut metric = Metric::from_label(pairs.collect());
        set_value(&mut metric);
        self.families[position].mut_metric().push(metric);
    }
}

/// Whether a label value cannot control a terminal. The text format itself escapes line feeds.
pub(super) fn is_safe(value: &str) -> bool {
    !value.chars().any(|c| c != '\n' && weir_admin::is_terminal_control(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_are_grouped_and_labels_are_escaped() {
        let (mut page, histogram) = (Page::default(), Histogram::of_time());
        histogram.time(Duration::from_millis(2));
        page.gauge("a", "Help.", &[("k", &"x\"y")], true);
        page.histogram("b", "Time.", &[("k", &1)], &histogram);
        page.gauge("a", "Help.", &[], 2_u64);
        let text = page.finish();
        assert!(text.starts_with("# HELP a Help.\n# TYPE a gauge\na{k=\"x\\\"y\"} 1\na 2\n# HELP b Time.\n"));
        assert!(
            text.contains("b_bucket{k=\"1\",le=\"0.001\"} 0\nb_bucket{k=\"1\",le=\"0.002\"} 1\n"),
            "{text}"
        );
        assert!(
            text.ends_with("b_bucket{k=\"1\",le=\"+Inf\"} 1\nb_sum{k=\"1\"} 0.002\nb_count{k=\"1\"} 1\n")
        );
    }
}
