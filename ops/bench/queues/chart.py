"""Draws delivery latency against load."""

# Only `ops/setup queues` installs Matplotlib.
# mypy: disable-error-code="import-not-found"

from pathlib import Path

import matplotlib
from lib.driver import Failure
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import LogLocator, NullLocator

from queues.report import Report, Row
from queues.workloads import CLOSED_LOOP

# Colors are from the Okabe-Ito palette, which suits color-blind readers.
COLORS_AND_MARKERS = {
    "weir": ("#0072b2", "o"),
    "rabbitmq": ("#d55e00", "s"),
    "jetstream-sync": ("#009e73", "^"),
    "kafka-sync": ("#cc79a7", "D"),
    "jetstream": ("#009e73", "^"),
    "kafka": ("#cc79a7", "D"),
}


def draw(report: Report, path: Path) -> None:
    """Shows the fixed rates of the first workload."""
    rows = [row for row in report.rows if row.rate != CLOSED_LOOP and row.system in COLORS_AND_MARKERS]
    if not rows:
        raise Failure("the chart needs results of Weir or a rival at fixed rates")
    first = rows[0].workload.closed_loop()
    figure = Figure(figsize=(9, 4.8), layout="constrained")
    axes = figure.subplots()
    for system in COLORS_AND_MARKERS:
        if points := [row for row in rows if row.system == system and row.workload.closed_loop() == first]:
            draw_line(axes, sorted(points, key=lambda row: row.rate))
    label_axes(axes)
    axes.set_title("Delivery latency against load", loc="left", weight="bold", pad=34)
    conditions = f"Three nodes on {report.cores} shared cores, 100-byte jobs, {first.describe_queues()}."
    remarks = "Dashed lines confirm a job before it is on disk. Kafka includes its producer's linger of up to 5 ms."
    axes.text(0, 1.02, f"{conditions}\n{remarks}", transform=axes.transAxes, size=9)
    # The same results give the same file.
    with matplotlib.rc_context({"svg.hashsalt": "weir"}):
        figure.savefig(path, metadata={"Date": None})


def draw_line(axes: Axes, rows: list[Row]) -> None:
    """The line ends at the first rate that saturates the system."""
    last = next((index for index, row in enumerate(rows) if row.saturated), len(rows))
    shown, first = rows[: last + 1], rows[0]
    color, marker = COLORS_AND_MARKERS[first.system]
    axes.plot(
        [row.rate for row in shown],
        [row.median("delivery_p50_ms") for row in shown],
        label=first.label,
        color=color,
        marker=marker,
        markerfacecolor=color if first.syncs else "white",
        linestyle="solid" if first.syncs else "dashed",
        linewidth=3 if first.system == "weir" else 1.5,
    )


def label_axes(axes: Axes) -> None:
    axes.set(xscale="log", yscale="log", xlabel="Offered jobs per second", ylabel="Median delivery latency (ms)")
    for axis, steps in ((axes.xaxis, (1, 2, 5)), (axes.yaxis, (1, 3))):
        axis.set_major_locator(LogLocator(subs=steps))
        axis.set_minor_locator(NullLocator())
        axis.set_major_formatter("{x:,g}")
    axes.grid(color="#e6e6e6")
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False, handlelength=3)
