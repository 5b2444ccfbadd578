"""The TCP proxy of the Python tests and drills. It delays, holds, discards or changes traffic, and counts its bytes."""

import asyncio
import contextlib
import dataclasses
import math
import random
import threading
import time
from collections.abc import Awaitable, Callable

CHUNK_BYTES = 1 << 20
CHUNKS_IN_FLIGHT_MAX = 64

Rewrite = Callable[[bytes], Awaitable[bytes]]


@dataclasses.dataclass(eq=False)
class Gate:
    """Limits the bytes that pass in one direction of one connection."""

    allowed_bytes: float = math.inf

    async def take(self, bytes_max: int) -> int:
        while not (count := int(min(self.allowed_bytes, bytes_max))):
            await asyncio.sleep(0.002)
        self.allowed_bytes -= count
        return count


class Filter:
    """Sees the chunks of one connection, and returns the bytes to forward. An OSError closes the connection."""

    async def request(self, data: bytes) -> bytes:
        return data

    async def reply(self, data: bytes) -> bytes:
        return data


class Proxy:
    """Delays each direction by half the round trip. A direction that loses bytes while `is_cut` is set stays silent."""

    def __init__(self, round_trip_ms: float = 0) -> None:
        self.delay = round_trip_ms / 2000
        self.bytes = 0
        self.is_cut = False
        self.gates: list[Gate] = []
        self.loop = asyncio.new_event_loop()
        self.servers: list[asyncio.Server] = []
        self.connections: set[asyncio.Task[None]] = set()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        # On exit, the runner cancels the tasks of all connections.
        with asyncio.Runner(loop_factory=lambda: self.loop):
            self.loop.run_forever()
            for server in self.servers:
                server.close()

    def close(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()

    def expose(self, port: int, new_filter: Callable[[], Filter] = Filter) -> int:
        """Returns a new local port that leads to `port`. Each connection gets its own filter."""

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            connection = asyncio.create_task(self.connect(reader, writer, port, new_filter()))
            self.connections.add(connection)
            connection.add_done_callback(self.connections.remove)

        listen = asyncio.start_server(accept, "127.0.0.1", 0, limit=CHUNK_BYTES)
        self.servers.append(asyncio.run_coroutine_threadsafe(listen, self.loop).result())
        return int(self.servers[-1].sockets[0].getsockname()[1])

    def hold_and_release(self, hold_seconds: float, release_seconds: float) -> None:
        """Holds a random half of the directions of all connections, and then releases their bytes in random parts."""

        async def run() -> None:
            held = random.sample(self.gates, (len(self.gates) + 1) // 2)
            for gate in held:
                gate.allowed_bytes = 0
            await asyncio.sleep(hold_seconds)
            end = time.monotonic() + release_seconds
            while held and time.monotonic() < end:
                random.choice(held).allowed_bytes += 1 << random.randrange(17)
                await asyncio.sleep(random.uniform(0, 0.015))
            for gate in held:
                gate.allowed_bytes = math.inf

        asyncio.run_coroutine_threadsafe(run(), self.loop).result()

    async def connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, port: int, via: Filter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port, limit=CHUNK_BYTES)
            requests = self.forward(reader, far_writer, via.request)
            await asyncio.gather(requests, self.forward(far_reader, writer, via.reply))

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, rewrite: Rewrite) -> None:
        chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_IN_FLIGHT_MAX)
        gate = Gate()
        self.gates.append(gate)

        async def deliver() -> None:
            while (chunk := await chunks.get())[1]:
                await asyncio.sleep(chunk[0] - time.monotonic())
                rest = chunk[1]
                while rest and not writer.is_closing():
                    count = await gate.take(len(rest))
                    self.bytes += count
                    writer.write(rest[:count])
                    rest = rest[count:]

        delivery, is_broken = asyncio.create_task(deliver()), False
        with contextlib.closing(writer):
            with contextlib.suppress(OSError):
                while data := await reader.read(CHUNK_BYTES):
                    is_broken |= self.is_cut
                    if not is_broken and (data := await rewrite(data)):
                        await chunks.put((time.monotonic() + self.delay, data))
            await chunks.put((0, b""))
            await delivery
        self.gates.remove(gate)
