//! Draws the sweep as an SVG image with one panel for p50 and one for p99.

use std::ops::Range;

use anyhow::Result;
use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::kind::Kind;
use crate::report::sweep::{Point, by_system};

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

const SIZE: (u32, u32) = (960, 470);
const LEGEND_HEIGHT: u32 = 66;
const FONT: &str = "sans-serif";
const INK: RGBColor = RGBColor(0x22, 0x22, 0x22);
const GRID: RGBColor = RGBColor(0xe2, 0xe2, 0xe2);

/// The whole image.
pub(crate) fn svg(points: &[Point]) -> Result<String> {
    let mut text = String::new();
    {
        let root = SVGBackend::with_string(&mut text, SIZE).into_drawing_area();
        root.fill(&WHITE)?;
        let (panels, below) = root.split_vertically(SIZE.1 - LEGEND_HEIGHT);
        let (left, right) = panels.split_horizontally(SIZE.0 / 2);
        panel(&left, "XADD latency, p50", points, |point| point.p50_ms)?;
        panel(&right, "XADD latency, p99", points, |point| point.p99_ms)?;
        legend(&below, points)?;
        root.present()?;
    }
    Ok(text)
}

/// Label and colour. The colours are from the palette of Okabe and Ito, which is safe for colour-blind readers.
fn style(kind: Kind) -> (&'static str, RGBColor) {
    match kind {
        Kind::Weir => ("Weir, default settings", RGBColor(0x00, 0x72, 0xb2)),
        Kind::WeirOneShard => ("Weir, one shard", RGBColor(0x56, 0xb4, 0xe9)),
        Kind::RedisAlways => ("One Redis, AOF always", RGBColor(0xd5, 0x5e, 0x00)),
        Kind::ValkeyReplicas => ("Valkey, 3 primaries + 3 replicas, AOF always", RGBColor(0xe6, 0x9f, 0x00)),
        Kind::NatsAlways => ("NATS, 3 replicas, sync always", BLACK),
        other => (other.name(), RGBColor(0xcc, 0x79, 0xa7)),
    }
}

fn panel(area: &Area<'_>, title: &str, points: &[Point], latency_ms: fn(&Point) -> f64) -> Result<()> {
    let rates = extent(points.iter().map(|point| f64::from(point.offered_per_second)));
    // Both panels have the same scale.
    let latencies = extent(points.iter().flat_map(|point| [point.p50_ms, point.p99_ms]));
    // Starts just below a power of ten, so that rounding cannot drop the lowest label.
    let decades =
        0.99 * 10f64.powf(latencies.start.log10().floor())..10f64.powf(latencies.end.log10().ceil());
    let mut chart = ChartBuilder::on(area)
        .caption(title, (FONT, 21).into_font().color(&INK))
        .margin(14)
        .margin_right(22)
        .x_label_area_size(48)
        .y_label_area_size(62)
        .build_cartesian_2d((rates.start / 1.25..rates.end * 1.25).log_scale(), decades.log_scale())?;
    chart
        .configure_mesh()
        .x_desc("offered load (appends per second)")
        .y_desc("milliseconds")
        .x_labels(6)
        .y_labels(7)
        .x_label_formatter(&|rate| match rate.round() {
            rate if rate >= 1e6 => format!("{}M", rate / 1e6),
            rate if rate >= 1e3 => format!("{}k", rate / 1e3),
            rate => rate.to_string(),
        })
        .y_label_formatter(&|ms| format!("{}", (ms * 1e3).round() / 1e3))
        .label_style((FONT, 16).into_font().color(&INK))
        .axis_style(INK)
        .bold_line_style(GRID)
        .light_line_style(GRID.mix(0.35))
        .draw()?;
    // Weir comes first in the legend and is drawn last, on top.
    for (kind, points) in by_system(points).into_iter().rev() {
        let (_, color) = style(kind);
        let at = |point: &Point| (f64::from(point.offered_per_second), latency_ms(point));
        chart.draw_series(LineSeries::new(points.iter().map(|point| at(point)), color.stroke_width(2)))?;
        chart.draw_series(points.iter().map(|point| Circle::new(at(point), 4, color.filled())))?;
        let saturated = points.iter().filter(|point| point.saturated);
        chart.draw_series(saturated.map(|point| Cross::new(at(point), 6, color.stroke_width(2))))?;
    }
    Ok(())
}

fn legend(area: &Area<'_>, points: &[Point]) -> Result<()> {
    let font = (FONT, 17).into_font().color(&INK).pos(Pos::new(HPos::Left, VPos::Center));
    let place = |n: usize| ([76, 290, 660][n / 2 % 3], [16, 42][n % 2]);
    let systems = by_system(points);
    for (n, (kind, _)) in systems.iter().enumerate() {
        let ((label, color), (x, y)) = (style(*kind), place(n));
        area.draw(&PathElement::new([(x, y), (x + 28, y)], color.stroke_width(2)))?;
        area.draw(&Circle::new((x + 14, y), 4, color.filled()))?;
        area.draw_text(label, &font, (x + 36, y))?;
    }
    let (x, y) = place(systems.len());
    area.draw(&Cross::new((x + 14, y), 6, INK.stroke_width(2)))?;
    area.draw_text("saturated: fell behind the load", &font, (x + 36, y))?;
    Ok(())
}

fn extent(values: impl Iterator<Item = f64>) -> Range<f64> {
    values.fold(f64::INFINITY..0.0, |range, value| range.start.min(value)..range.end.max(value))
}
