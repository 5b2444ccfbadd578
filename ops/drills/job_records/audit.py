"""Checks each guarantee of job records for every job. A check yields one sentence per violation."""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator

from .evidence import ENDINGS, Journal, Stored, Submission

# The producer does not see the jobs that handlers submit.
CHILD = Submission(line=0)


def entry_order(entry: str) -> tuple[int, ...]:
    return tuple(map(int, entry.split("-")))


def identities(journal: Journal, stored: Stored) -> Iterator[str]:
    for job, effective_id in [*journal.effective_ids.items(), *journal.repeats]:
        if job not in stored.records or stored.records[job].id != effective_id:
            yield f"{job} was acknowledged as {effective_id}, but its record is {stored.records.get(job)}"
    for job in {*stored.entries, *stored.letters, *stored.commits} - stored.jobs.keys():
        yield f"{job} has an entry, a dead letter or a commit, but no record"
    for job in stored.overwritten:
        yield f"{job} has the data of a repeated submission"


def single_endings(journal: Journal, stored: Stored) -> Iterator[str]:
    for job, record in stored.jobs.items():
        submission, is_done = journal.submissions.get(job, CHILD), record.state == "done"
        expected = f"{job}/{record.attempt}" if is_done and submission.output != "nothing" else None
        if (record.result and record.result.rpartition("/")[0]) != expected:
            yield f"{record} should have the result of {expected or 'no attempt'}"
        results = [commit.result for commit in stored.commits[job]]
        if results != ([record.result] if is_done and submission.output == "row" else []):
            yield f"{record} has committed the results {results}"
        if len(stored.letters[job]) != (record.state == "dead"):
            yield f"{record} has {len(stored.letters[job])} dead letters"
        if (child := submission.child) and (child in stored.jobs) != is_done:
            yield f"{record} has the child {stored.jobs.get(child)}"
    for job, state in journal.endings:
        if stored.jobs[job].state != state:
            yield f"{stored.jobs[job]} had already ended as {state}"
    states = Counter(record.state for record in stored.jobs.values())
    for state in ENDINGS:
        if (total := stored.totals[f"total-{state}"]) != states[state]:
            yield f"{states[state]} jobs are {state}, but the stream counted {total} such endings"


def truthful_states(journal: Journal, stored: Stored) -> Iterator[str]:
    cancelled = {job for job, _ in journal.cancels}
    for job, record in stored.jobs.items():
        submission = journal.submissions.get(job, CHILD)
        has_failed_input = any(stored.jobs[each].state != "done" for each in submission.after)
        is_doomed = submission.is_fatal or (has_failed_input and not submission.allows_failures)
        has_cause = {"done": not is_doomed, "dead": is_doomed, "cancelled": job in cancelled, "expired": record.is_past_expiry}
        if not has_cause.get(record.state):
            yield f"nothing explains the state of {record}"


def cancellations(journal: Journal, stored: Stored) -> Iterator[str]:
    for job, reply in journal.cancels:
        if reply in ("done", "dead", "expired"):
            continue
        if stored.jobs[job].state != "cancelled" or stored.commits[job] or stored.entries[job]:
            yield f"{stored.jobs[job]} was {reply}, and has the commits {stored.commits[job]} and the entries {stored.entries[job]}"


def names(journal: Journal, stored: Stored) -> Iterator[str]:
    holders = defaultdict(list)
    for job, submission in journal.submissions.items():
        record = stored.records[job]
        if record.id == job:
            if submission.name and record.entry:
                holders[submission.name].append((entry_order(record.entry), record))
        elif not submission.name or submission.name != journal.submissions[record.id].name:
            yield f"{job} was merged into {record}, which has another name"
        elif journal.ended_by_line[record.id] < submission.line:
            yield f"{job} was merged into {record}, which had ended"
    for name, records in holders.items():
        for (_, earlier), ((appended_ms, _), later) in itertools.pairwise(sorted(records)):
            if appended_ms < earlier.ended:
                yield f"{earlier} and {later} held the {name} at the same time"


def releases(journal: Journal, stored: Stored) -> Iterator[str]:
    for job, record in stored.jobs.items():
        # Expiry also deletes the entry of a running job, which may still succeed, and that of a dead one.
        expired_when_dead = record.state == "dead" and record.has_expired_since
        may_be_deleted = record.state == "cancelled" or record.is_past_expiry or expired_when_dead
        if stored.entries[job] != [record.entry] and (stored.entries[job] or not may_be_deleted):
            yield f"{record} has the entries {stored.entries[job]}"
        inputs = [stored.jobs[each] for each in journal.submissions.get(job, CHILD).after]
        if record.entry and any(entry_order(record.entry)[0] < each.ended for each in inputs):
            yield f"{record} was released before the end of its inputs {inputs}"
        for commit in stored.commits[job]:
            if commit.input_states != [each.state for each in inputs]:
                yield f"{record} saw its inputs {inputs} as {commit.input_states}"


def violations(journal: Journal, stored: Stored) -> list[str]:
    """The other checks rely on the identities."""
    checks = (single_endings, truthful_states, cancellations, names, releases)
    return list(identities(journal, stored)) or [found for check in checks for found in check(journal, stored)]


def events(journal: Journal, stored: Stored) -> dict[str, int]:
    """Without each of these, a clean result proves little."""
    states, replies = Counter(record.state for record in stored.jobs.values()), Counter(reply for _, reply in journal.cancels)
    submitted = [(record, journal.submissions.get(job, CHILD)) for job, record in stored.jobs.items()]
    return {
        "jobs": len(stored.jobs),
        **{f"{state}_jobs": states[state] for state in ENDINGS if state != "dropped"},
        "released_dependents": sum(bool(record.entry and each.after) for record, each in submitted),
        "repeated_submissions": len(journal.repeats),
        "merged_submissions": len(stored.records) - len(stored.jobs),
        "cancels_of_running_jobs": replies["cancelling"],
        "cancels_of_done_jobs": replies["done"],
        "jobs_that_lost_a_lease": sum(record.state == "done" and record.attempt > each.failures + 1 for record, each in submitted),
    }
