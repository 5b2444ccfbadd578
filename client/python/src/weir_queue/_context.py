"""The job whose handler is running in this context."""

from contextvars import ContextVar
from typing import Any

current: ContextVar[Any] = ContextVar("weir_queue.job")
"""Holds a `Job`, or the list of a batch. That class depends on handles, which read this variable."""
