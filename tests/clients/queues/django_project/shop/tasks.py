import time

from django.tasks import task
from weir_queue import current_job


@task
def pair(first, second):
    return first, second


@task(queue_name="mail")
async def greet(name):
    current_job().progress("greeting")
    return f"Hello, {name}"


@task(takes_context=True)
def flaky(context, failures):
    if context.attempt <= failures:
        raise KeyError(f"attempt {context.attempt}")
    return context.task_result.id


@task
def opaque():
    return object()


@task(backend="brief", queue_name="brief")
def slow():
    time.sleep(60)
