"""A primary and its standby, with a slow link between them that counts its bytes and can be cut or held."""

import asyncio
import contextlib
import dataclasses
import json
import math
import os
import random
import signal
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from local_cluster import PLAIN, TLS
from redis import Redis

from lib.driver import Failure
from lib.testbed import Cluster, kill, wait_until

NODES = 3
# The nodes have no TLS port, so its number is free.
SENTINEL = TLS
CHUNK_BYTES = 1 << 20
CHUNKS_IN_FLIGHT_MAX = 64


@dataclasses.dataclass(eq=False)
class Gate:
    """Limits the bytes that pass in one direction of one connection."""

    allowed_bytes: float = math.inf

    async def take(self, bytes_max: int) -> int:
        while not (count := int(min(self.allowed_bytes, bytes_max))):
            await asyncio.sleep(0.002)
        self.allowed_bytes -= count
        return count


class Link:
    """TCP proxies that delay each direction by half the round trip. While the link is cut, they are silent."""

    def __init__(self, round_trip_ms: float) -> None:
        self.delay = round_trip_ms / 2000
        self.bytes = 0
        self.is_cut = False
        self.gates: list[Gate] = []
        self.loop = asyncio.new_event_loop()
        self.servers: list[asyncio.Server] = []
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def expose(self, port: int) -> str:
        """Returns the address at which the other region reaches the port."""

        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError), contextlib.closing(writer):
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port, limit=CHUNK_BYTES)
                await asyncio.gather(self.forward(reader, far_writer), self.forward(far_reader, writer))

        listen = asyncio.start_server(connect, "127.0.0.1", 0, limit=CHUNK_BYTES)
        self.servers.append(asyncio.run_coroutine_threadsafe(listen, self.loop).result())
        return f"127.0.0.1:{self.servers[-1].sockets[0].getsockname()[1]}"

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

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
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
                    if not is_broken:
                        await chunks.put((time.monotonic() + self.delay, data))
            await chunks.put((0, b""))
            await delivery
        self.gates.remove(gate)


class Region(Cluster):
    """Three nodes with plain and Sentinel ports."""

    def __init__(self, weir: Path, directory: Path, link: Link) -> None:
        directory.mkdir()
        super().__init__(weir, directory, NODES, plain_ports=True)
        self.far_addresses = [link.expose(self.port(number)) for number in range(1, NODES + 1)]
        self.sentinels = [self.port(number) + SENTINEL for number in range(1, NODES + 1)]

    def spawn(self, number: int, *flags: str, launcher: Sequence[str] = ()) -> None:
        super().spawn(number, "--sentinel-port", str(self.port(number) + SENTINEL), *flags, launcher=launcher)

    def client(self) -> Redis:
        return Redis(host="127.0.0.1", port=self.port(1) + PLAIN, protocol=2)

    def follow(self, primary: "Region") -> None:
        urls = [f"redis://{address}" for address in primary.far_addresses]
        advertised = [f"--advertise={address}" for address in self.far_addresses]
        self.operate("standby", "start", *urls, *advertised, "--no-discovery", "--no-wait")
        self.catch_up()

    def standby_status(self) -> dict[str, Any]:
        result = self.run("standby", "status", "--json")
        if not result.stdout:
            raise Failure(f"weir standby status failed:\n{result.stderr}")
        return dict(json.loads(result.stdout))

    def catch_up(self) -> float:
        """Waits until everything that the primary has acknowledged so far has arrived, and returns the seconds."""
        began = time.time()

        def has_arrived() -> bool:
            time.sleep(0.2)
            return bool((self.standby_status()["arrived_ms"] or 0) > began * 1000)

        wait_until("the standby has caught up", has_arrived, list(self.running.values()))
        return time.time() - began

    def restart(self, number: int, down_seconds: float) -> None:
        kill(self.running[number])
        time.sleep(down_seconds)
        self.spawn(number)
        self.wait_healthy()

    def pause(self, number: int, after_seconds: float, seconds: float) -> threading.Thread:
        """Stops a node for a while, in a thread that the caller joins."""

        def run() -> None:
            process = self.running[number].process
            process.send_signal(signal.SIGSTOP)
            time.sleep(seconds)
            process.send_signal(signal.SIGCONT)

        timer = threading.Timer(after_seconds, run)
        timer.start()
        return timer

    def cpu_seconds(self) -> float:
        stats = (Path(f"/proc/{node.process.pid}/stat").read_text() for node in self.running.values())
        ticks = sum(int(field) for stat in stats for field in stat.rpartition(")")[2].split()[11:13])
        return ticks / os.sysconf("SC_CLK_TCK")

    def resident_bytes(self) -> int:
        pages = (Path(f"/proc/{node.process.pid}/statm").read_text().split()[1] for node in self.running.values())
        return max(map(int, pages)) * os.sysconf("SC_PAGE_SIZE")
