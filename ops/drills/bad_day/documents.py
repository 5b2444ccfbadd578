"""The worker of the document import. flows.py starts it, and describes the jobs.

Until it is started with `healed`, some pages fail, the reports postpone themselves, and it does not know the task `export`.
"""

import hashlib
import json
import logging
import sys
from typing import Any

from weir_queue import Fatal, Queue, RetryAfter, current_job

config = json.loads(sys.argv[1])
queue: Queue[Any] = Queue(config["url"], config["queue"], timeout="2m")


def text_of(document: int, page: int) -> str:
    """Text that does not compress well, and that `bind` can check."""
    return hashlib.shake_128(f"{document} {page}".encode()).hexdigest(config["result_bytes"] // 2)


def count(name: str, number: int) -> None:
    current_job().write("HINCRBY", f"{queue.name}:{name}", number, 1)


@queue.task(name="page")
async def scan(document: int, page: int) -> str:
    if page == 0 and document % config["failing_every"] == 0 and not config["healed"]:
        raise Fatal(f"cannot scan {text_of(document, page)}")
    return text_of(document, page)


@queue.task(name="bind")
async def bind(document: int, cover: str) -> None:
    texts = [page.result for page in current_job().inputs]
    is_whole = texts == [text_of(document, page) for page in range(config["pages"])] and len(cover) == config["cover_bytes"]
    count("bound" if is_whole else "damaged", document)


@queue.task(name="report")
async def report(number: int) -> None:
    if not config["healed"]:
        raise RetryAfter("2s")
    count("reported", number)


async def export(number: int) -> None:
    count("exported", number)


if config["healed"]:
    queue.task(name="export")(export)
logging.getLogger("weir_queue").addFilter(lambda record: "OOM" in record.getMessage())
queue.configure_tasks(concurrency=16)
queue.run()
