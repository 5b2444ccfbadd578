"""Celery with its default prefork pool, and Redis as broker and result backend."""

import base64
import json
import logging
import os
import sys

import ledger
from celery import Celery, signals
from redis import Redis

SENTINELS = os.environ.get("SENTINELS")
URL = ";".join(f"sentinel://{address}" for address in SENTINELS.split(",")) if SENTINELS else ledger.URL

app = Celery("celery_app", broker=URL, backend=URL)
if SENTINELS:
    app.conf.broker_transport_options = {"master_name": "mymaster"}
    app.conf.result_backend_transport_options = {"master_name": "mymaster"}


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
