//! The results, which are printed as they come in and again as a table.

use std::fmt;

use serde::Serialize;

use crate::report::{median, verdict::Bound};

#[derive(Serialize)]
struct Figure {
    name: String,
    value: f64,
    unit: &'static str,
    target: Option<String>,
    met: Option<bool>,
    /// The rounds, in order, if the value is their median.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    samples: Vec<f64>,
}

#[derive(Default, Serialize)]
pub(crate) struct Figures(Vec<Figure>);

impl Figures {
    pub(crate) fn add(&mut self, name: impl Into<String>, value: f64, unit: &'static str) {
        self.push(name.into(), value, unit, Bound::None, Vec::new());
    }

    pub(crate) fn at_most(&mut self, name: impl Into<String>, value: f64, unit: &'static str, bound: f64) {
        self.push(name.into(), value, unit, Bound::AtMost(bound), Vec::new());
    }

    pub(crate) fn at_least(&mut self, name: impl Into<String>, value: f64, unit: &'static str, bound: f64) {
        self.push(name.into(), value, unit, Bound::AtLeast(bound), Vec::new());
    }

    /// Adds the median of `samples`, which is printed with their quartiles.
    pub(crate) fn median(
        &mut self,
        name: impl Into<String>,
        samples: Vec<f64>,
        unit: &'static str,
        bound: Bound,
    ) {
        self.push(name.into(), median(samples.clone()), unit, bound, samples);
    }

    fn push(&mut self, name: String, value: f64, unit: &'static str, bound: Bound, samples: Vec<f64>) {
        let verdict = match bound {
            Bound::AtMost(bound) => Some((format!("<= {bound}"), value <= bound)),
            Bound::AtLeast(bound) => Some((format!(">= {bound}"), value >= bound)),
            Bound::None => None,
        };
        let (target, met) = verdict.unzip();
        let figure = Figure { name, value, unit, target, met, samples };
        eprintln!("  {figure}");
        self.0.push(figure);
    }
}

/// Quantiles by nearest rank. NaN without samples.
pub(crate) fn quantiles<const N: usize>(mut samples: Vec<f64>, shares: [f64; N]) -> [f64; N] {
    samples.sort_by(f64::total_cmp);
    shares.map(|share| if samples.is_empty() { f64::NAN } else { weir_metrics::percentile(&samples, share) })
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Figure { name, value, unit, target, met, samples } = self;
        let decimals = if value.abs() >= 100.0 || *value == 0.0 { 0 } else { 2 };
        let verdict = met.map_or("", |met| if met { "met" } else { "MISSED" });
        let target = target.as_deref().unwrap_or_default();
        let mut line = format!("{name:<76}{value:>10.decimals$} {unit:<10}{target:<8}{verdict:<8}");
        if samples.len() > 1 {
            let [low, high] = quantiles(samples.clone(), [0.25, 0.75]);
            line += &format!("quartiles {low:.decimals$} to {high:.decimals$}");
        }
        f.write_str(line.trim_end())
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<76}{:>10} {:<10}target", "figure", "value", "unit")?;
        self.0.iter().try_for_each(|figure| writeln!(f, "{figure}"))
    }
}
