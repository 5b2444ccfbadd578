//! The results, which are printed as they come in and again as a table.

use std::fmt;

use serde::Serialize;

#[derive(Serialize)]
struct Figure {
    name: String,
    value: f64,
    unit: &'static str,
    target: Option<String>,
    met: Option<bool>,
}

#[derive(Default, Serialize)]
pub(super) struct Figures(Vec<Figure>);

impl Figures {
    pub(super) fn add(&mut self, name: impl Into<String>, value: f64, unit: &'static str) {
        self.push(name.into(), value, unit, None);
    }

    pub(super) fn at_most(&mut self, name: impl Into<String>, value: f64, unit: &'static str, bound: f64) {
        self.push(name.into(), value, unit, Some((format!("<= {bound}"), value <= bound)));
    }

    pub(super) fn at_least(&mut self, name: impl Into<String>, value: f64, unit: &'static str, bound: f64) {
        self.push(name.into(), value, unit, Some((format!(">= {bound}"), value >= bound)));
    }

    fn push(&mut self, name: String, value: f64, unit: &'static str, verdict: Option<(String, bool)>) {
        let (target, met) = verdict.unzip();
        let figure = Figure { name, value, unit, target, met };
        eprintln!("  {figure}");
        self.0.push(figure);
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Figure { name, value, unit, target, met } = self;
        let decimals = if value.abs() >= 100.0 { 0 } else { 2 };
        let verdict = met.map_or("", |met| if met { "met" } else { "MISSED" });
        let target = target.as_deref().unwrap_or_default();
        let line = format!("{name:<68}{value:>10.decimals$} {unit:<10}{target:<8}{verdict}");
        f.write_str(line.trim_end())
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<68}{:>10} {:<10}target", "figure", "value", "unit")?;
        self.0.iter().try_for_each(|figure| writeln!(f, "{figure}"))
    }
}
