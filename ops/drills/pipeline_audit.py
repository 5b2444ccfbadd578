"""Compares the outputs and counters of each stage of receipt-drill with the jobs that went in."""

import contextlib
from collections import Counter
from collections.abc import Iterable, Iterator

from pipeline_worker import COUNTERS, COUNTERS_PER_STAGE, ENTRY_ID, FIELDS, STREAMS
from queue_drill import PAGE, Drill, as_map
from text_client import TextClient


def outputs(drill: Drill, stream: str) -> Iterator[int]:
    start = "-"
    with contextlib.closing(TextClient([node.port for node in drill.cluster.running.values()])) as client:
        while ids := ENTRY_ID.findall(page := client.call_until_replied([["XRANGE", stream, start, "+", "COUNT", PAGE]])):
            start = f"({ids[-1]}"
            yield from (int(number) for number, _ in FIELDS.findall(page))


def audit_stage(keys: list[int], numbers: Iterable[int], counters: dict[int, int]) -> dict[str, int]:
    """Job N has the key `keys[N - 1]`."""
    appearances, reordered = [0] * len(keys), 0
    latest: Counter[int] = Counter()
    for number in numbers:
        key = keys[number - 1]
        appearances[number - 1] += 1
        reordered += number < latest[key]
        latest[key] = max(latest[key], number)
    expected = Counter(key % COUNTERS_PER_STAGE for key in keys)
    return {
        "missing_outputs": appearances.count(0),
        "duplicate_outputs": sum(count - 1 for count in appearances if count),
        "outputs_out_of_order": reordered,
        "wrong_counters": sum(counters.get(key, 0) != expected[key] for key in {*counters, *expected}),
    }


def violations(drill: Drill, keys: list[int]) -> dict[str, int]:
    """The totals over all stages, which are all 0 after exactly-once processing."""
    totals: Counter[str] = Counter()
    for stream, name in zip(STREAMS[1:], COUNTERS, strict=True):
        counters = {int(key): int(count) for key, count in as_map(drill.call("HGETALL", name)).items()}
        totals.update(audit_stage(keys, outputs(drill, stream), counters))
    return dict(totals)
