//! Whether a measurement meets its target, with default settings and with one shard.

use std::fmt;

use serde::Serialize;

use crate::report::median;

/// The target of a figure.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Bound {
    AtLeast(f64),
    AtMost(f64),
    /// The figure is only reported.
    None,
}

/// The rounds of one configuration.
#[derive(Debug, Serialize)]
pub(crate) struct Outcome {
    pub(crate) median: f64,
    pub(crate) low: f64,
    pub(crate) high: f64,
    /// `None` without a target.
    pub(crate) met: Option<bool>,
}

impl Outcome {
    fn of(rounds: Vec<f64>, bound: Bound) -> Outcome {
        let low = rounds.iter().copied().fold(f64::INFINITY, f64::min);
        let high = rounds.iter().copied().fold(0.0, f64::max);
        let median = median(rounds);
        let met = match bound {
            Bound::AtLeast(bound) => Some(median >= bound),
            Bound::AtMost(bound) => Some(median <= bound),
            Bound::None => None,
        };
        Outcome { median, low, high, met }
    }

    pub(crate) fn word(&self) -> &'static str {
        self.met.map_or("", |met| if met { "met" } else { "missed" })
    }
}

/// One row of the table of targets.
#[derive(Debug, Serialize)]
pub(crate) struct Verdict {
    pub(crate) what: String,
    /// `None`: the bound is a figure by itself.
    pub(crate) peer: Option<&'static str>,
    pub(crate) figure: &'static str,
    /// `x` for a ratio.
    pub(crate) unit: &'static str,
    #[serde(flatten)]
    pub(crate) outcome: Outcome,
    pub(crate) bound: Option<f64>,
    pub(crate) at_least: bool,
    /// The same rounds with `--shards 1`.
    pub(crate) one_shard: Option<Outcome>,
}

impl Verdict {
    /// `columns` has the ratios of Weir's rounds and, if they were measured, those with one shard.
    pub(crate) fn of_ratios(
        what: impl Into<String>,
        peer: &'static str,
        figure: &'static str,
        bound: Bound,
        columns: Vec<Vec<f64>>,
    ) -> Verdict {
        let mut outcomes = columns.into_iter().map(|rounds| Outcome::of(rounds, bound));
        Verdict {
            what: what.into(),
            peer: Some(peer),
            figure,
            unit: "x",
            outcome: outcomes.next().expect("Weir is always measured"),
            bound: if let Bound::AtLeast(bound) | Bound::AtMost(bound) = bound { Some(bound) } else { None },
            at_least: matches!(bound, Bound::AtLeast(_)),
            one_shard: outcomes.next(),
        }
    }

    /// A cost that has a bound of its own.
    pub(crate) fn at_most(
        what: impl Into<String>,
        figure: &'static str,
        unit: &'static str,
        rounds: Vec<f64>,
        bound: f64,
    ) -> Verdict {
        Verdict {
            peer: None,
            unit,
            ..Verdict::of_ratios(what, "", figure, Bound::AtMost(bound), vec![rounds])
        }
    }

    /// The bound as text.
    pub(crate) fn target(&self) -> String {
        let sign = if self.at_least { ">=" } else { "<=" };
        self.bound.map_or_else(|| "none".to_owned(), |bound| format!("{sign} {bound:.2} {}", self.unit))
    }
}

/// Writes an aligned table with one row per verdict.
pub(crate) fn write_table(f: &mut fmt::Formatter<'_>, verdicts: &[Verdict]) -> fmt::Result {
    if verdicts.is_empty() {
        return Ok(());
    }
    let head =
        ["median of rounds (lowest - highest)", "figure", "weir over", "target", "weir", "", "one shard", ""];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    for v in verdicts {
        let mut row = vec![v.what.clone(), v.figure.into(), v.peer.unwrap_or("-").into(), v.target()];
        for outcome in std::iter::once(&v.outcome).chain(&v.one_shard) {
            let Outcome { median, low, high, .. } = outcome;
            row.extend([format!("{median:.2} ({low:.2} - {high:.2})"), outcome.word().into()]);
        }
        rows.push(row);
    }
    f.write_str(&weir_admin::format_table(&rows, |_| false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_median_decides_and_a_failed_measurement_meets_nothing() {
        let met = |rounds: &[f64], bound| Outcome::of(rounds.to_vec(), bound).met;
        assert_eq!(met(&[0.1, 0.8, 0.9], Bound::AtLeast(0.8)), Some(true));
        assert_eq!(met(&[0.1, 0.7, 9.0], Bound::AtLeast(0.8)), Some(false));
        assert_eq!(met(&[0.1, 2.1, 2.2], Bound::AtMost(2.0)), Some(false));
        assert_eq!(met(&[f64::NAN], Bound::AtMost(2.0)), Some(false));
        assert_eq!(met(&[f64::NAN], Bound::AtLeast(0.8)), Some(false));
        assert_eq!(met(&[1.0], Bound::None), None);
    }

    #[test]
    fn json_has_the_first_column_at_the_top_level() {
        let verdict = Verdict::of_ratios("w", "p", "p50", Bound::AtMost(2.0), vec![vec![3.0], vec![1.0]]);
        let expected = json!({
            "what": "w", "peer": "p", "figure": "p50", "unit": "x", "bound": 2.0, "at_least": false,
            "median": 3.0, "low": 3.0, "high": 3.0, "met": false,
            "one_shard": {"median": 1.0, "low": 1.0, "high": 1.0, "met": true},
        });
        assert_eq!(serde_json::to_value(verdict).unwrap(), expected);
    }
}
