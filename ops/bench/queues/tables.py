"""Prints one table per workload."""

from lib import cloud
from lib.results import print_table

from queues.report import Report, Row
from queues.workloads import CLOSED_LOOP

LATENCIES = ("delivery_p50", "delivery_p99", "confirm_p50", "confirm_p99")


def print_tables(report: Report) -> None:
    print(f"Medians of rounds of {report.seconds} s on {report.cores} cores. Latency is in ms, and CPU time in µs per job.")
    if report.cloud:
        print(f"Cloud profile: {cloud.DESCRIPTION}.")
    for workload in sorted({row.workload for row in report.rows}, key=lambda each: (each.rate, each)):
        weir = report.find("weir", workload)
        lines = [cells(row, weir) for row in report.rows if row.workload == workload]
        print(f"\n{workload}")
        print_table([list(lines[0]), *(list(line.values()) for line in lines)], text_columns=2)
    for row in report.rows:
        if duplicates := sum(row.samples("duplicates")):
            print(f"\n{row.label}, {row.workload}: {duplicates:,} repeated deliveries")


def cells(row: Row, weir: Row | None) -> dict[str, str]:
    return {
        "SYSTEM": row.label + (" (saturated)" if row.saturated else ""),
        "VERSION": row.version,
        "ROUNDS": str(len(row.rounds)),
        "JOBS/S": f"{row.median('completed_per_s'):,.0f}",
        **(throughput_cells(row, weir) if row.rate == CLOSED_LOOP else latency_cells(row)),
        "SERVER CPU": f"{row.median('server_cpu_us_per_job'):,.0f}",
        "CLIENT CPU": f"{row.median('client_cpu_us_per_job'):,.0f}",
    }


def throughput_cells(row: Row, weir: Row | None) -> dict[str, str]:
    samples = row.samples("completed_per_s")
    return {
        "RANGE": f"{min(samples):,.0f} to {max(samples):,.0f}",
        "WEIR/THIS": f"{weir.median('completed_per_s') / row.median('completed_per_s'):.2f}" if weir else "-",
        "PUBLISHES/S": f"{row.median('published_per_s'):,.0f}",
    }


def latency_cells(row: Row) -> dict[str, str]:
    return {name.replace("_", " ").upper(): f"{row.median(f'{name}_ms'):,.2f}" for name in LATENCIES}
