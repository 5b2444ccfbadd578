//! The SVG charts of the HTML report.

use plotters::{
    coord::Shift,
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

use super::ms;
use crate::report::{
    escape,
    run::CURVE_STEP,
    spec::{FaultKind, Spec},
    statistics::Figures,
};

const WIDTH: u32 = 1000;
const INK: RGBColor = RGBColor(38, 50, 56);
const GRID: RGBColor = RGBColor(226, 230, 233);
const MAIN: RGBColor = RGBColor(21, 101, 192);
const SOFT: RGBColor = RGBColor(187, 213, 240);
const ALARM: RGBColor = RGBColor(198, 40, 40);
/// By the number of replicas that WAIT returned.
const COPIES: [RGBColor; 5] = [
    RGBColor(239, 154, 154),
    RGBColor(255, 213, 132),
    RGBColor(129, 199, 132),
    RGBColor(77, 182, 172),
    RGBColor(100, 181, 246),
];

pub(super) fn over_time(spec: &Spec, figures: &Figures) -> String {
    svg(300, |area| draw_over_time(area, spec, figures))
}

pub(super) fn gaps(figures: &Figures) -> String {
    svg(70 + 34 * figures.gaps.len() as u32, |area| draw_gaps(area, figures))
}

pub(super) fn waits(figures: &Figures) -> String {
    svg(60 + 34 * figures.waits.len() as u32, |area| draw_waits(area, figures))
}

pub(super) fn throughput(figures: &Figures) -> String {
    svg(300, |area| draw_throughput(area, figures))
}

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Drawn = Result<(), Box<dyn std::error::Error>>;

/// Draws a chart as SVG, or returns a paragraph with the error.
fn svg(height: u32, draw: impl FnOnce(&Area<'_>) -> Drawn) -> String {
    let mut svg = String::new();
    let end = {
        let area = SVGBackend::with_string(&mut svg, (WIDTH, height)).into_drawing_area();
        draw(&area).and_then(|()| area.present().map_err(Into::into))
    };
    match end {
        Ok(()) => svg,
        Err(error) => format!("<p class=\"bad\">no chart: {}</p>", escape::html(&error.to_string())),
    }
}

/// The margins of a chart, with `label_width` pixels for the labels on its left.
fn frame<'a, 'b>(area: &'a Area<'b>, label_width: i32) -> ChartBuilder<'a, 'static, SVGBackend<'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.margin(6).margin_right(20).x_label_area_size(40).y_label_area_size(label_width);
    builder
}

fn font(size: u32) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&INK)
}

/// The next round number from `value` up.
fn round_up(value: f64) -> f64 {
    let unit = 10f64.powf(value.max(1e-3).log10().floor());
    [1.0, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0]
        .into_iter()
        .map(|step| step * unit)
        .find(|round| *round >= value)
        .unwrap_or(value)
}

fn draw_over_time(area: &Area<'_>, spec: &Spec, figures: &Figures) -> Drawn {
    let seconds = figures.curve.len() as f64 * CURVE_STEP.as_secs_f64();
    let most = round_up(figures.curve.iter().map(|(_, _, high)| *high).fold(1.0, f64::max));
    let mut chart = frame(area, 60).build_cartesian_2d(0.0..seconds.max(1.0), 0.0..most)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .bold_line_style(GRID)
        .light_line_style(TRANSPARENT)
        .axis_style(GRID)
        .label_style(font(15))
        .x_desc("seconds since the start of the load")
        .y_desc("appends/s")
        .x_label_formatter(&|x| format!("{x:.0}"))
        .y_label_formatter(&|y| format!("{y:.0}"))
        .draw()?;
    let at = |slice: usize| slice as f64 * CURVE_STEP.as_secs_f64();
    let low = figures.curve.iter().enumerate().map(|(slice, (low, _, _))| (at(slice), *low));
    let high = figures.curve.iter().enumerate().map(|(slice, (_, _, high))| (at(slice), *high));
    let band: Vec<(f64, f64)> = high.chain(low.rev().collect::<Vec<_>>()).collect();
    chart.draw_series([Polygon::new(band, SOFT.mix(0.7).filled())])?;
    let middle = figures.curve.iter().enumerate().map(|(slice, (_, middle, _))| (at(slice), *middle));
    chart.draw_series(LineSeries::new(middle, MAIN.stroke_width(2)))?;
    let faults = spec.faults.iter().filter(|fault| fault.kind != FaultKind::LoseDisk);
    let mut marks: Vec<_> = faults.map(|fault| (fault.at, &fault.name)).collect();
    marks.extend(spec.events.iter().map(|event| (event.at, &event.name)));
    marks.sort();
    for (number, (at, name)) in marks.into_iter().enumerate() {
        let second = at.as_secs_f64();
        chart.draw_series([PathElement::new(vec![(second, 0.0), (second, most)], ALARM.mix(0.8))])?;
        let side = if second > 0.8 * seconds { HPos::Right } else { HPos::Left };
        let style = font(15).color(&ALARM).pos(Pos::new(side, VPos::Top));
        // Staggered, so that neighbouring labels do not overlap.
        let height = most * (0.985 - 0.07 * (number % 6) as f64);
        let shown = format!("\u{a0}{name}\u{a0}");
        chart.draw_series([Text::new(shown, (second, height), style)])?;
    }
    Ok(())
}

fn draw_gaps(area: &Area<'_>, figures: &Figures) -> Drawn {
    let rows = figures.gaps.len() as f64;
    let most = round_up(figures.all_gaps.longest_ms.max(100.0));
    let mut chart = frame(area, 280).build_cartesian_2d(0.0..most, 0.0..rows.max(1.0))?;
    chart
        .configure_mesh()
        .disable_y_mesh()
        .y_labels(0)
        .bold_line_style(GRID)
        .light_line_style(TRANSPARENT)
        .axis_style(GRID)
        .label_style(font(15))
        .x_desc(
            "milliseconds without an acknowledged write (one dot per run and shard; the line is the median)",
        )
        .x_label_formatter(&|x| format!("{x:.0}"))
        .draw()?;
    let (left, _) = chart.plotting_area().get_pixel_range();
    for (number, spread) in figures.gaps.iter().map(|fault| &fault.affected).enumerate() {
        let y = rows - number as f64 - 0.5;
        let (_, pixel) = chart.plotting_area().map_coordinate(&(0.0, y));
        let style = font(15).pos(Pos::new(HPos::Right, VPos::Center));
        area.draw(&Text::new(spread.name.clone(), (left.start - 10, pixel), style))?;
        let dots = spread.all.iter().enumerate().map(|(dot, ms)| {
            // Keeps equal values apart.
            let shift = ((dot % 5) as f64 - 2.0) * 0.08;
            Circle::new((*ms, y + shift), 3, MAIN.mix(0.55).filled())
        });
        chart.draw_series(dots)?;
        if spread.count > 0 {
            let line = vec![(spread.p50_ms, y - 0.38), (spread.p50_ms, y + 0.38)];
            chart.draw_series([PathElement::new(line, ALARM.stroke_width(2))])?;
        }
    }
    Ok(())
}

fn draw_waits(area: &Area<'_>, figures: &Figures) -> Drawn {
    let rows = figures.waits.len() as f64;
    let mut chart = frame(area, 80).build_cartesian_2d(0.0..100.0, 0.0..rows)?;
    chart
        .configure_mesh()
        .disable_mesh()
        .y_labels(0)
        .axis_style(GRID)
        .label_style(font(15))
        .x_desc("share of calls by number of other replicas confirmed (0 on the left)")
        .x_label_formatter(&|x| format!("{x:.0} %"))
        .draw()?;
    let (left, _) = chart.plotting_area().get_pixel_range();
    for (number, (limit, counts)) in figures.waits.iter().enumerate() {
        let y = rows - number as f64 - 0.5;
        let (_, pixel) = chart.plotting_area().map_coordinate(&(0.0, y));
        let style = font(15).pos(Pos::new(HPos::Right, VPos::Center));
        area.draw(&Text::new(format!("{limit} ms"), (left.start - 10, pixel), style))?;
        let all = counts.iter().sum::<u64>().max(1) as f64;
        let mut from = 0.0;
        for (copies, count) in counts.iter().enumerate() {
            let to = from + 100.0 * *count as f64 / all;
            let color = COPIES[copies.min(COPIES.len() - 1)];
            chart.draw_series([Rectangle::new([(from, y - 0.36), (to, y + 0.36)], color.filled())])?;
            if to - from > 4.0 {
                let style = font(15).pos(Pos::new(HPos::Center, VPos::Center));
                chart.draw_series([Text::new(copies.to_string(), ((from + to) / 2.0, y), style)])?;
            }
            from = to;
        }
    }
    Ok(())
}

fn draw_throughput(area: &Area<'_>, figures: &Figures) -> Drawn {
    let bounds: Vec<_> = figures.throughput.iter().collect();
    let most = round_up(bounds.iter().map(|(_, bound)| bound.per_second).fold(1.0, f64::max));
    let bars = bounds.len() as f64;
    let mut chart = frame(area, 70).build_cartesian_2d(0.0..bars, 0.0..most)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .x_labels(0)
        .bold_line_style(GRID)
        .light_line_style(TRANSPARENT)
        .axis_style(GRID)
        .label_style(font(15))
        .x_desc("concurrent writers, each with one request in flight")
        .y_desc("writes/s")
        .y_label_formatter(&|y| format!("{y:.0}"))
        .draw()?;
    let (_, down) = chart.plotting_area().get_pixel_range();
    for (number, (writers, bound)) in bounds.iter().enumerate() {
        let x = number as f64;
        let bar = [(x + 0.2, 0.0), (x + 0.8, bound.per_second)];
        chart.draw_series([Rectangle::new(bar, MAIN.mix(0.75).filled())])?;
        let style = font(15).pos(Pos::new(HPos::Center, VPos::Bottom));
        let shown = format!("{:.0}/s, p50 {}", bound.per_second, ms(bound.p50));
        // Above the bar, or in it where there is no room above.
        let top = bound.per_second.min(most * 0.93);
        chart.draw_series([Text::new(shown, (x + 0.5, top), style)])?;
        let (pixel, _) = chart.plotting_area().map_coordinate(&(x + 0.5, 0.0));
        let style = font(15).pos(Pos::new(HPos::Center, VPos::Top));
        area.draw(&Text::new(writers.to_string(), (pixel, down.end + 5), style))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_ends_at_a_round_number() {
        assert_eq!([round_up(7.2), round_up(430.0), round_up(1001.0)], [8.0, 500.0, 1500.0]);
    }
}
