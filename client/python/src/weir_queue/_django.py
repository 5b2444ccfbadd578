"""Treats an attempt as Django treats a request. Django is not a dependency, so its modules are looked up by name."""

import contextlib
import sys
from collections.abc import AsyncIterator, Iterator
from importlib import import_module
from typing import Any

from ._connection import log

inherited: list[object] = []
"""The connections of the parent process. Closing them, or letting them be collected, would end its sessions."""


def load_project(discover: bool) -> None:
    import_module("django").setup()
    if discover:
        import_module("django.utils.module_loading").autodiscover_modules("tasks")
        define_task_workers()


def define_task_workers() -> None:
    """Defines the workers of the project's `WeirBackend`s."""
    if sys.modules["django"].VERSION >= (6, 0):
        for backend in import_module("django.tasks").task_backends.all():
            if define := getattr(backend, "_define_workers", None):
                define()


def load_project_if_possible() -> None:
    """The program may have set up Django itself, and the variable may be meant for another program."""
    try:
        if import_module("django.apps").apps.ready:
            return
        for name in import_module("django.conf").settings.INSTALLED_APPS:
            import_module(name.partition(".")[0])
    except Exception as error:  # noqa: BLE001
        log.warning("not setting up Django from DJANGO_SETTINGS_MODULE: %r", error)
    else:
        load_project(discover=False)


def needs_setup(error: Exception) -> bool:
    return isinstance(error, getattr(sys.modules.get("django.core.exceptions"), "AppRegistryNotReady", ()))


def is_in_use() -> bool:
    if "django.db" not in sys.modules:
        return False
    # Another thread may be in the middle of importing the modules.
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return settings is not None and settings.configured and hasattr(sys.modules.get("django.db"), "reset_queries")


@contextlib.contextmanager
def job_scope(may_keep: bool = True) -> Iterator[None]:
    """A thread keeps a connection for CONN_MAX_AGE. It is checked first, so that a restart costs no job an attempt."""
    for connection in open_connections():
        with contextlib.suppress(NotImplementedError):  # MongoDB's backend has no such check.
            if not connection.is_usable():
                discard(connection)
    try:
        yield
    finally:
        clean_up(may_keep)


@contextlib.asynccontextmanager
async def async_job_scope() -> AsyncIterator[None]:
    """Gives the job its own thread for queries, as under ASGI. Otherwise one query that hangs would block all jobs."""
    sync = import_module("asgiref.sync")
    scope = await sync.ThreadSensitiveContext().__aenter__()
    try:
        yield
    finally:
        # Leaving the scope joins its thread, which is safe only after this call has shown that it does not hang.
        await sync.sync_to_async(clean_up)(may_keep=False)
        await scope.__aexit__(None, None, None)


def clean_up(may_keep: bool) -> None:
    for connection in open_connections():
        if connection.in_atomic_block:
            log.warning("a job left a transaction open in the database %r; rolling it back", connection.alias)
        if connection.in_atomic_block or not may_keep:
            discard(connection)
            continue
        try:
            connection.close_if_unusable_or_obsolete()
        except sys.modules["django.db"].Error, NotImplementedError:
            discard(connection)
    sys.modules["django.db"].reset_queries()
    if close_caches := getattr(sys.modules.get("django.core.cache"), "close_caches", None):
        close_caches()


def open_connections() -> list[Any]:
    # The driver of a database that no job uses need not be installed.
    options = {"initialized_only": True} if sys.modules["django"].VERSION >= (4, 1) else {}
    return [each for each in sys.modules["django.db"].connections.all(**options) if each.connection is not None]


def discard(connection: Any) -> None:
    db = sys.modules["django.db"]
    with contextlib.suppress(db.Error):
        connection.close()
    if connection.in_atomic_block:
        # Django would not reconnect before the end of the block.
        del db.connections[connection.alias]


def leave_parent() -> None:
    """Makes a forked process open its own connections. Those without a pool belong to a thread that runs no handler."""
    if not is_in_use():
        return
    for alias in (connections := sys.modules["django.db"].connections):
        with contextlib.suppress(ImportError, sys.modules["django.core.exceptions"].ImproperlyConfigured):
            connection = connections[alias]
            pools = getattr(connection, "_connection_pools", {})
            inherited.extend([connection, *pools.values()])
            pools.clear()
