"""RQ with its default worker, which forks for each job."""

import logging
import sys

import ledger
from redis import Redis
from rq import Queue, Worker
from rq.job import Job


def work(job: int) -> None:
    ledger.record("completed", job)


def inspect(queue: Queue) -> None:
    registries = (queue.intermediate_queue, queue.started_job_registry, queue.failed_job_registry)
    ids = [job_id for place in (queue, *registries) for job_id in place.get_job_ids()]
    for job in filter(None, Job.fetch_many(ids, queue.connection)):
        ledger.record("stored", job.args[0])


def main() -> None:
    queue = Queue(connection=Redis.from_url(ledger.URL))
    match sys.argv[1]:
        case "produce":
            ledger.produce(lambda job: queue.enqueue("rq_app.work", job))
        case "work":
            logging.basicConfig()
            logging.getLogger("rq").addHandler(ledger.ErrorLog())
            Worker([queue], connection=queue.connection).work(logging_level="WARNING")
        case "inspect":
            inspect(queue)


if __name__ == "__main__":
    main()
