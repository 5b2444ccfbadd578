"""Marks the error of a job whose task has no attempts left. The TypeScript library uses the same format.

Below format level 10, a worker enforces a task's limit with FATAL, which records the reason `fatal`.
"""

import re

# The server keeps 1,024 bytes of an error, and the mark must be among them.
HEADLINE_BYTES_MAX = 900
MARK_BYTES_MAX = 64
MARKED = re.compile(r".* \(the task has used \d+ of \d+ attempts\)$", re.MULTILINE)


def mark_exhausted(error: str, used: int, allowed: int) -> str:
    headline, newline, rest = error.partition("\n")
    headline = headline.encode()[:HEADLINE_BYTES_MAX].decode(errors="ignore")
    return f"{headline} (the task has used {used} of {allowed} attempts){newline}{rest}"


def reason_of(stored: str, error: str | None) -> str:
    """Returns the reason that the job would have at the group's limit."""
    if stored != "fatal" or not error or not MARKED.match(error):
        return stored
    return "ack-timeout" if error.startswith("LeaseExpired:") else "nack"
