"""The rows of the table, and their targets."""

from collections.abc import Callable, Iterator
from typing import Literal, NamedTuple

from workers.key_cost import key_cost
from workers.measurements import Samples, Subject, add, both, bulk, drain, idle, sharing, urgent

LANGUAGES = ("typescript", "python", "rust")
REDIS_RIVALS = {"typescript": "BullMQ", "python": "Celery"}
WEIR, BASELINE, NO_QUEUE = "Weir", "baseline", "no queue"


class Target(NamedTuple):
    relation: Literal[">=", "<="]
    bound: float

    def is_met(self, score: float) -> bool:
        return score >= self.bound if self.relation == ">=" else score <= self.bound


class Row(NamedTuple):
    name: str
    language: str
    measure: Callable[[Subject], Samples]
    rival: str | None
    """The score is Weir's figure divided by this system's. Without one, it is the figure itself."""
    target: Target | None
    concurrency: int
    cloud: bool
    option: str = ""
    """The worker's option, which the baseline does not get."""
    work: tuple[str, ...] = ()
    """Options of the load program, and `one_key` for a backlog with one ordering key."""
    unit: str = "jobs/s"
    subtracts: bool = False
    """The score is a difference instead of a ratio."""
    once: bool = False
    """It takes long and hardly varies, so it has one round and no baseline."""
    at_leader: bool = True


def all_rows(concurrency: int, cloud: bool) -> list[Row]:
    """The arguments apply to the rows whose target does not fix them. Rows that need the same servers are adjacent."""
    return [*graphile_rows(), *cloud_rows(), *other_rows(concurrency, cloud), *default_rows(concurrency, cloud)]


def graphile_rows() -> Iterator[Row]:
    for profile in ("local", "cloud"):
        for slots in (1, 16):
            name, cloud = f"graphile/{profile}-{slots}", profile == "cloud"
            yield Row(name, "typescript", drain, "Graphile", Target(">=", 1.5), slots, cloud, "take_ahead")


def cloud_rows() -> Iterator[Row]:
    rows = [
        Row("one-slot", "", drain, BASELINE, Target(">=", 15), 1, True, "take_ahead"),
        Row("one-key", "", drain, BASELINE, Target(">=", 10), 16, True, "runs", ("one_key",)),
        Row("one-key-write", "", drain, BASELINE, Target(">=", 10), 16, True, "runs", ("one_key", "write")),
        Row("5ms", "", drain, NO_QUEUE, Target(">=", 0.9), 16, True, "take_ahead", ("sleep",)),
        Row("urgent", "", urgent, BASELINE, Target("<=", 50), 1, True, "take_ahead", unit="ms", subtracts=True),
        Row("ten-workers", "", sharing, None, Target("<=", 1.2), 1, True, "take_ahead", unit="x ideal", once=True),
    ]
    return (row._replace(name=f"{row.name}/{language}", language=language) for row in rows for language in LANGUAGES)


def other_rows(slots: int, cloud: bool) -> Iterator[Row]:
    for language in ("typescript", "python"):
        yield Row(f"idle/{language}", language, idle, BASELINE, Target("<=", 0.2), 1, cloud, unit="% CPU")
    yield Row("river", "rust", drain, "River", Target(">=", 3), slots, cloud, "take_ahead")
    yield Row("bulk", "typescript", bulk, "Graphile", Target(">=", 2), 1, cloud)
    yield Row("key-cost", "python", key_cost, None, Target("<=", 1.3), 1, cloud, unit="x no keys")
    yield Row("readme", "python", drain, None, None, slots, cloud, "take_ahead")


def default_rows(slots: int, cloud: bool) -> Iterator[Row]:
    phases = [(language, phase) for language in REDIS_RIVALS for phase in (add, drain, both)]
    for language, phase in [*phases, ("rust", drain)]:
        name = f"defaults/{language}-{phase.__name__}"
        yield Row(name, language, phase, BASELINE, Target(">=", 0.9), slots, cloud, at_leader=False)
    for language, phase in phases:
        name = f"redis/{language}-{phase.__name__}"
        yield Row(name, language, phase, REDIS_RIVALS[language], None, slots, cloud, at_leader=False)
