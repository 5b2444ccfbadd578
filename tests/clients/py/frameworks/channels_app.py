"""The channel layer of channels_redis. Messages go alternately to a channel and to a group that contains it."""

import asyncio
import sys

import ledger
from channels_redis.core import RedisChannelLayer
from redis import Redis

CHANNEL, GROUP = "inbox", "everyone"
layer = RedisChannelLayer(hosts=[ledger.URL])


async def send(job: int) -> None:
    message = {"type": "job", "job": job}
    await (layer.group_send(GROUP, message) if job % 2 else layer.send(CHANNEL, message))


async def receive() -> None:
    while True:
        try:
            ledger.record("completed", (await layer.receive(CHANNEL))["job"])
        except Exception as error:  # noqa: BLE001
            ledger.record_error(error)
            await asyncio.sleep(ledger.RETRY_SECONDS)


if __name__ == "__main__":
    with asyncio.Runner() as runner:
        match sys.argv[1]:
            case "produce":
                runner.run(layer.group_add(GROUP, CHANNEL))
                ledger.produce(lambda job: runner.run(send(job)))
            case "work":
                runner.run(receive())
            case "inspect":
                for stored in Redis.from_url(ledger.URL).zrange(layer.prefix + CHANNEL, 0, -1):
                    ledger.record("stored", layer.deserialize(stored)["job"])
