"""Runs with a cache of one stream block, and the counters that show that entries were read from disk."""
import http.client
from collections import Counter
from collections.abc import Iterable

CACHE = {"WEIR_TEST_CACHE": "0"}
ADMIN_PORT_OFFSET = 20000
METRICS = {"weir_block_reads_total": "reads", "weir_stream_cache_hits_total": "hits", "weir_block_written_bytes_total": "bytes"}


def block_counters(ports: Iterable[int]) -> Counter[str]:
    """The sums over the nodes at these client ports."""
    sums: Counter[str] = Counter()
    for port in ports:
        connection = http.client.HTTPConnection("127.0.0.1", port + ADMIN_PORT_OFFSET, timeout=30)
        connection.request("GET", "/metrics")
        for line in connection.getresponse().read().decode().splitlines():
            if name := METRICS.get(line.partition("{")[0]):
                sums[name] += int(line.rpartition(" ")[2])
    return sums


def describe(counters: Counter[str]) -> str:
    return f"{counters['reads']} extents read from disk, {counters['hits']} from the cache, {counters['bytes']} bytes written to block files"
