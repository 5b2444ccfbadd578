"""Decides how many jobs a worker takes ahead, from the measured times of its handlers and commits."""

from typing import NamedTuple

JOBS_MAX = 1000
HORIZON_SECONDS = 0.02
"""A worker holds no more than it can start in this time. A handler that takes longer is slow."""
OUTLIER_SECONDS = 0.1
COMMITS, COMMITS_WITH_RUNS = 2, 4
GROWTH_FACTOR, GROWTH_JOBS = 2, 8


class Plan(NamedTuple):
    size: int = 0
    """The number of jobs that should wait when a reply has arrived."""
    per_commit: int = 0
    """The number of jobs that start while a take is in flight."""
    run_length: int = 1


class Window:
    def __init__(self, has_runs: bool) -> None:
        self.commits = COMMITS_WITH_RUNS if has_runs else COMMITS
        self.take_seconds = 0.0
        """The CPU time for receiving one job. Handlers cannot use the interpreter during that time."""
        self.reset()

    def reset(self) -> None:
        # These sums are halved at each take that follows a call.
        self.seconds = self.calls = self.jobs = 0.0
        self.size, self.has_new_calls = 0, False

    def record_call(self, seconds: float, jobs: int) -> None:
        if seconds > OUTLIER_SECONDS:
            self.reset()
            seconds = OUTLIER_SECONDS
        self.seconds += seconds
        self.calls += 1
        self.jobs += jobs
        self.has_new_calls = True

    def record_take(self, plan: Plan) -> None:
        if self.has_new_calls:
            self.seconds, self.calls, self.jobs = self.seconds / 2, self.calls / 2, self.jobs / 2
        self.size, self.has_new_calls = plan.size, False

    def shrink(self) -> None:
        """Halves the next plan."""
        self.size //= 2 * GROWTH_FACTOR

    def plan(self, slots: int, commit_seconds: float) -> Plan:
        if slots <= 0 or self.seconds >= self.calls * HORIZON_SECONDS:
            return Plan()
        # A coarse clock can measure no time at all.
        job_seconds = max(self.seconds / self.jobs, 1e-6)
        rate = 1 / (job_seconds / slots + self.take_seconds)
        horizon = min(self.commits * commit_seconds, HORIZON_SECONDS)
        most = GROWTH_FACTOR * self.size + GROWTH_JOBS if self.has_new_calls else self.size
        size = min(round(rate * horizon), most, JOBS_MAX)
        return Plan(size, int(rate * commit_seconds), 1 + min(size, int(horizon / (job_seconds + self.take_seconds))))
