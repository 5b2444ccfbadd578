"""Makes blocking calls awaitable."""

import asyncio
import concurrent.futures
import functools
import os
from collections.abc import Callable
from typing import TypeVar, TypeVarTuple

Arguments = TypeVarTuple("Arguments")
R = TypeVar("R")

REQUESTS_MAX = 32


def in_thread(function: Callable[[*Arguments], R], *arguments: *Arguments) -> asyncio.Future[R]:
    """Avoids the loop's own executor, which an outage would fill with retries, and which also resolves host names."""
    return asyncio.get_running_loop().run_in_executor(pool(os.getpid()), function, *arguments)


@functools.cache
def pool(_pid: int) -> concurrent.futures.Executor:
    """Threads do not survive a fork, so each process has its own pool."""
    return concurrent.futures.ThreadPoolExecutor(REQUESTS_MAX, "weir_request")
