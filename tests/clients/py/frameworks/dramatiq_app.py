"""dramatiq with its default worker processes and threads."""

import logging
import os
import sys

import dramatiq
import ledger
from dramatiq.brokers.redis import RedisBroker

broker = RedisBroker(url=ledger.URL)
dramatiq.set_broker(broker)
logging.getLogger("dramatiq").addHandler(ledger.ErrorLog())


@dramatiq.actor
def work(job: int) -> None:
    ledger.record("completed", job)


if __name__ == "__main__":
    match sys.argv[1]:
        case "produce":
            ledger.produce(work.send)
        case "work":
            os.execv(sys.executable, [sys.executable, "-m", "dramatiq", "dramatiq_app"])
        case "inspect":
            for message in broker.client.hvals("dramatiq:default.msgs"):
                ledger.record("stored", dramatiq.Message.decode(message).args[0])
