"""A webhook sender. Run its workers with `weir-queue webhooks.py`. SIGTERM lets running requests finish."""
import os

import httpx
from weir_queue import Fatal, Job, Queue, RetryAfter

hooks = Queue(os.environ.get("WEIR_URL", "redis://127.0.0.1:7000/1"), "webhooks")
http = httpx.Client(timeout=600)  # A request may take ten minutes: its lease is renewed meanwhile.

def notify(customer: str, event: str, kind: str, hook: dict[str, object], urgent: bool = False) -> None:
    hooks.add(hook, key=customer, id=event, name=kind, priority=1 if urgent else 3)

def subscribe_to_digest(customer: str, hook: dict[str, object]) -> None:
    hooks.schedule(f"digest-{customer}", hook, key=customer, cron="@daily", timezone="Europe/Berlin")

@hooks.worker(concurrency=16, key_rate="10/1s", timeout="10m")
def send(job: Job) -> None:
    reply = http.post(job.data["url"], json=job.data["body"])
    if reply.status_code == 429:
        raise RetryAfter.from_header(reply.headers.get("Retry-After"))
    if reply.is_client_error:
        raise Fatal(f"HTTP {reply.status_code}")
    reply.raise_for_status()

@hooks.worker(group="refunds", names=["refund*"])
def audit(job: Job) -> None:
    print("refund for", job.key)
