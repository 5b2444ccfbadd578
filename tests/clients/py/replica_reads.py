"""A Python cluster client for ops/drills/replica-reads: replica_reads.py LIBRARY READ_FROM KEYS.

On the input line `new PORT`, a new client seeded with that port reads and scans all keys. On `first`, the first client
reads them again. The output is one line of JSON: the number of primaries and scanned keys, or an error.
"""

import asyncio
import contextlib
import json
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, NamedTuple

import coredis
import glide
import redis.asyncio
import redis.cluster

HOST = "127.0.0.1"
LIBRARY, READ_FROM, KEYS = sys.argv[1], sys.argv[2], int(sys.argv[3])
STRATEGY = {
    "primary": None,
    "replica": redis.cluster.LoadBalancingStrategy.ROUND_ROBIN_REPLICAS,
    "all": redis.cluster.LoadBalancingStrategy.ROUND_ROBIN,
}[READ_FROM]


class Client(NamedTuple):
    get: Callable[[str], Awaitable[bytes | None]]
    scan: Callable[[], AsyncIterator[bytes]]
    primaries: Callable[[], Awaitable[int]]


async def ready(value: Any) -> Any:
    return value


@contextlib.asynccontextmanager
async def redis_py(port: int) -> AsyncIterator[Client]:
    with redis.RedisCluster(HOST, port, load_balancing_strategy=STRATEGY) as client:

        async def scan() -> AsyncIterator[bytes]:
            for key in client.scan_iter(count=100):
                yield key

        yield Client(lambda key: ready(client.get(key)), scan, lambda: ready(len(client.get_primaries())))


@contextlib.asynccontextmanager
async def redis_py_asyncio(port: int) -> AsyncIterator[Client]:
    async with redis.asyncio.RedisCluster(HOST, port, load_balancing_strategy=STRATEGY) as client:
        yield Client(client.get, lambda: client.scan_iter(count=100), lambda: ready(len(client.get_primaries())))


@contextlib.asynccontextmanager
async def with_coredis(port: int) -> AsyncIterator[Client]:
    async with coredis.RedisCluster(HOST, port, read_from_replicas=READ_FROM != "primary") as client:
        yield Client(client.get, lambda: client.scan_iter(count=100), lambda: ready(len(list(client.primaries))))


@contextlib.asynccontextmanager
async def with_glide(port: int) -> AsyncIterator[Client]:
    read_from = glide.ReadFrom.PRIMARY if READ_FROM == "primary" else glide.ReadFrom.PREFER_REPLICA
    addresses = [glide.NodeAddress(HOST, port)]
    config = glide.GlideClusterClientConfiguration(addresses, read_from=read_from, request_timeout=5000)
    client = await glide.GlideClusterClient.create(config)

    async def scan() -> AsyncIterator[bytes]:
        cursor = glide.ClusterScanCursor()
        while not cursor.is_finished():
            cursor, keys = await client.scan(cursor, count=100)
            for key in keys:
                yield key

    async def primaries() -> int:
        replies = await client.custom_command(["CLUSTER", "MYID"], glide.AllPrimaries())
        return len(replies) if isinstance(replies, dict) else 1

    try:
        yield Client(client.get, scan, primaries)
    finally:
        await client.close()


async def read_all(client: Client) -> None:
    for n in range(KEYS):
        value = await client.get(f"key{n}")
        if value != str(n).encode():
            raise ValueError(f"key{n} is {value!r}")


async def check(client: Client) -> dict[str, int]:
    await read_all(client)
    return {"primaries": await client.primaries(), "scanned": len({key async for key in client.scan()})}


async def main() -> None:
    glide.Logger.set_logger_config(glide.LogLevel.OFF)  # It logs to standard output.
    libraries = {"redis-py": redis_py, "redis-py-asyncio": redis_py_asyncio, "coredis": with_coredis, "glide": with_glide}
    connect, first = libraries[LIBRARY], None
    async with contextlib.AsyncExitStack() as stack:
        while words := (await asyncio.to_thread(sys.stdin.readline)).split():
            try:
                if words[0] == "first":
                    await read_all(first)
                    result = {}
                elif first:
                    async with connect(int(words[1])) as client:
                        result = await check(client)
                else:
                    first = await stack.enter_async_context(connect(int(words[1])))
                    result = await check(first)
            except Exception as error:  # noqa: BLE001 - the caller reports it
                result = {"error": repr(error)}
            print(json.dumps(result), flush=True)


asyncio.run(main())
