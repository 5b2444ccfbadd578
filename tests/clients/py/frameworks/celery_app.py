"""Celery with its default prefork pool, and Redis as broker and result backend."""

import base64
import json
import logging
import sys

import ledger
from celery import Celery, signals
from redis import Redis

app = Celery("celery_app", broker=ledger.URL, backend=ledger.URL)


@app.task(name="work")
def work(job: int) -> None:
    ledger.record("completed", job)


@signals.after_setup_logger.connect
def watch_errors(logger: logging.Logger, **_: object) -> None:
    logger.addHandler(ledger.ErrorLog())


def inspect() -> None:
    redis = Redis.from_url(ledger.URL)
    queued = [json.loads(message) for message in redis.lrange("celery", 0, -1)]
    reserved = [json.loads(message)[0] for message in redis.hvals("unacked")]
    for message in queued + reserved:
        ledger.record("stored", json.loads(base64.b64decode(message["body"]))[0][0])


if __name__ == "__main__":
    match sys.argv[1]:
        case "produce":
            ledger.produce(work.delay)
        case "work":
            app.worker_main(["worker"])
        case "inspect":
            inspect()
