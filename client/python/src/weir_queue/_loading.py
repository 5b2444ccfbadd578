"""Notices top-level code of the program that a spawned child process repeats."""

from ._connection import log

is_loading = False
"""Whether this is a spawned child that is still importing the program."""
warned: set[str] = set()


def warn_of_repeated_add(queue: str) -> None:
    if is_loading and queue not in warned:
        warned.add(queue)
        log.warning(
            "%s: each spawned child process imports the program, and repeats this add; "
            'move it under `if __name__ == "__main__":`, or to another program',
            queue,
        )
