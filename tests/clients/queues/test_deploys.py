"""No order of starts and rollbacks loses a job or a dead letter, even with workers of release 0.1.3."""

import itertools
import json
import subprocess
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
import released
from lib.testbed import Cluster
from local_cluster import PLAIN
from programs import Programs, entries, once_per_package, until
from weir_queue import NewJob, Queue
from weir_queue._scripts import MANAGE, SETUP

Call = Callable[..., Any]
SCRIPT = "client/python/src/weir_queue/setup.lua"
NARROW = {"group": "mail", "names": ["welcome"]}
WIDE = {"group": "mail", "names": ["welcome", "invoice"]}


@pytest.fixture(scope="module")
def tree(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return released.build(tmp_path_factory.mktemp("released"))


@pytest.fixture
def old(tree: Path, app: Programs) -> Iterator[Programs]:
    with released.ReleasedPrograms(tree, app.directory, **app.config) as programs:
        yield programs


@pytest.fixture
def operate(weir: Path, cluster: Cluster) -> Call:
    flags = ["--url", f"redis://{cluster.address(1)}", "--db", "1", "--yes"]
    return lambda *words: subprocess.run([weir, *words, *flags], check=True)


@pytest.fixture
def level_8(weir: Path, tmp_path: Path) -> Iterator[Call]:
    """A node that was upgraded from 0.1.3, and is not finalized."""
    with (
        released.upgraded_node(weir, tmp_path, "0.1.3") as node,
        redis.Redis("127.0.0.1", node.port(1) + PLAIN, db=1, protocol=3, decode_responses=True) as client,
    ):
        client.response_callbacks.clear()
        yield client.execute_command


class Group:
    """Runs the setup scripts of both releases, without the cost of a process. Each character of a text is a name."""

    def __init__(self, db: Call, tree: Path) -> None:
        self.db, self.key = db, f"{{{uuid.uuid4().hex}}}"
        self.scripts = {"old": (tree / SCRIPT).read_text(), "new": SETUP}

    def start(self, release: str, names: str = "", drop: str = "") -> str:
        """Returns the warnings."""
        options = {"dropnames": list(drop), **({"filter": ["name", str(len(names)), *names]} if names else {})}
        keys = [self.key, f"{self.key}:dead", f"{self.key}:options"]
        return "\n".join(self.db("EVAL", self.scripts[release], 3, *keys, "g", json.dumps(options))[1])

    def names(self) -> str:
        """Empty if the group gets every job."""
        return "".join(sorted(self.db("XINFO", "POLICY", self.key, "g")["filter"]))


@pytest.fixture
def group(db: Call, tree: Path) -> Group:
    return Group(db, tree)


@pytest.mark.parametrize("length", [2, pytest.param(3, marks=pytest.mark.slow)])
def test_after_the_first_new_worker_every_order_of_starts_only_widens(db: Call, tree: Path, length: int) -> None:
    programs = itertools.product(["old", "new"], ["a", "ab", "c", ""])
    for order in itertools.product(programs, repeat=length):
        group, wanted, has_new = Group(db, tree), list[str](), False
        for release, names in order:
            group.start(release, names)
            has_new = has_new or release == "new"
            wanted = [*wanted, names] if has_new else [names]
            assert group.names() == ("".join(sorted(set("".join(wanted)))) if all(wanted) else ""), order
        db("DEL", group.key, f"{group.key}:options")


def test_without_widenonly_the_usual_rollback_is_safe_and_a_start_repairs_others(level_8: Call, tree: Path) -> None:
    for names in ("ab", ""):
        group = Group(level_8, tree)
        for start in [("old", "a"), ("new", names), ("old", "a"), ("new", "a"), ("old", "a")]:
            group.start(*start)
        assert group.names() == names
    group = Group(level_8, tree)
    assert "weir upgrade finalize" in group.start("new", "ab")
    group.start("old", "a")
    assert "XGROUP SETID" in group.start("new", "ab")
    assert group.names() == "ab"


@pytest.mark.parametrize("release", ["old", "new"])
@pytest.mark.parametrize(("names", "drop"), [("ab", "b"), ("", "*")])
def test_a_rollback_gets_a_dropped_name_back(group: Group, release: str, names: str, drop: str) -> None:
    group.start(release, names)
    assert f'drop_names (dropNames) to ["{drop}"]' in group.start("new", "a")
    for _ in range(2):
        assert group.names() == names
        group.start("new", "a", drop)
        assert group.names() == "a"
        group.start(release, names)


def test_dropping_a_star_keeps_the_names_of_later_releases(group: Group) -> None:
    for names, drop in [("", ""), ("a", "*"), ("ab", ""), ("a", "*")]:
        group.start("new", names, drop)
    assert group.names() == "ab"


def test_a_restart_keeps_an_operators_narrower_filter(group: Group, operate: Call) -> None:
    group.start("new", "abc")
    operate("policy", group.key, "g", "--filter=name=a,b")
    assert "keeping FILTER" in group.start("new", "abc")
    assert group.names() == "ab"


def test_a_start_with_too_many_or_no_names_changes_nothing(group: Group) -> None:
    most = "".join(map(chr, range(48, 48 + 64)))
    group.start("new", most)
    for names, drop, error in [("z", "", "at most 64"), ("a", most, "leaves no name"), ("", "a", "needs names")]:
        with pytest.raises(redis.ResponseError, match=error):
            group.start("new", names, drop)
        assert group.names() == most
    group.start("new", "z", most)
    assert group.names() == "z"


@once_per_package
@pytest.mark.parametrize("is_old_first", [True, pytest.param(False, marks=pytest.mark.slow)])
@pytest.mark.parametrize("wide", [WIDE, pytest.param({"group": "mail"}, marks=pytest.mark.slow)])
def test_an_old_instance_that_starts_once_more_loses_no_job(
    app: Programs, old: Programs, queue: Queue[Any], is_old_first: bool, wide: dict[str, Any]
) -> None:
    if is_old_first:
        old.drain(**NARROW)
    app.drain(**wide)
    old.drain(**NARROW)
    queue.add_many(NewJob({}, name="invoice") for _ in range(5))
    assert app.drain(group="audit").summary() == {"done": 5}
    assert app.drain(**wide).summary() == {"done": 5}


@once_per_package
def test_a_name_that_is_dropped_but_still_listed_has_its_backlog_finished(app: Programs, queue: Queue[Any]) -> None:
    app.drain(**WIDE)
    for expected in ({"done": 2}, {"done": 1}):
        queue.add_many([NewJob({}, name="invoice"), NewJob({}, name="welcome")])
        assert app.drain(**WIDE, drop_names=["invoice"]).summary() == expected


@pytest.mark.parametrize("language", ["python"])
def test_old_and_new_workers_of_both_languages_share_a_group(
    app: Programs, old: Programs, queue: Queue[Any], db: Call
) -> None:
    options = {"backoff": "0s", "concurrency": 2}
    workers = [each.worker(options=options, language=name) for each in (old, app) for name in ("python", "typescript")]
    numbers: list[str] = []

    def add_until_all_work() -> bool:
        if queue.counts().waiting == 0:
            numbers.append(str(len(numbers)))
            queue.add_many(
                NewJob({"failures": key % 2, "writes": [["RPUSH", f"{queue.name}:{key}", numbers[-1]]]}, key=key)
                for key in range(10)
            )
        return all(len(worker.events("start")) >= 10 for worker in workers)

    until(add_until_all_work)
    until(lambda: db("XLEN", queue.name) == 0)
    assert [db("LRANGE", f"{queue.name}:{key}", 0, -1) for key in range(10)] == [numbers] * 10


@once_per_package
@pytest.mark.parametrize("order", ["old new", pytest.param("new old", marks=pytest.mark.slow)])
def test_workers_on_the_dead_letters_leave_them_for_a_replay(
    app: Programs, old: Programs, queue: Queue[Any], db: Call, operate: Call, order: str
) -> None:
    dead = f"{{{app.name}}}:dead"
    for release in order.split():
        (old if release == "old" else app).worker("--drain", name=dead).finish()
    queue.add({"failures": 1})
    app.drain(attempts=1)
    assert old.worker("--drain", name=dead, options={"backoff": "0s"}).summary() == {"failed": 1, "done": 1}
    assert db("XLEN", dead) == 1
    operate("dlq", "replay", dead)
    assert queue.counts().retrying == 1


@pytest.mark.parametrize("language", ["python"])
def test_a_letter_whose_handler_fails_can_be_replayed_to_both_groups(
    app: Programs, queue: Queue[Any], db: Call, operate: Call
) -> None:
    dead = f"{{{app.name}}}:dead"
    job = queue.add({"fatal": "declined"})
    app.drain()
    app.worker("--drain", name=dead).finish()
    assert [letter["dead-id"] for letter in entries(db, dead)] == [job]
    operate("dlq", "replay", f"{dead}:dead")
    assert job in db("XTAKE", dead, "workers", "test")[0]["fields"]
    operate("dlq", "replay", dead)
    assert db("XTAKE", app.name, "workers", "test")[0]["id"] == job


def test_an_operator_can_have_finished_letters_deleted(group: Group, db: Call) -> None:
    group.key += ":dead"
    group.start("new")
    db("XCFGSET", group.key, "RETAIN-UNACKED", "yes")
    group.start("new")
    assert db("XINFO", "STREAM", group.key)["retain-unacked"] == 1


def test_without_widenonly_a_callback_gets_no_warning_about_names(level_8: Call) -> None:
    keys, policy = ["{q}:dead", "{q}:dead:dead", "{q}:dead:options"], '{"filter": ["dead-group", "1", "workers"]}'
    assert level_8("EVAL", SETUP, 3, *keys, "on-dead:workers", policy)[1] == []


def test_schedules_are_listed_before_the_upgrade_is_finalized(level_8: Call) -> None:
    level_8("XSCHEDULE", "ADD", "{q}", "schedule:sync", "EVERY", "1h", "data", "1")
    [row], _ = level_8("EVAL", MANAGE, 3, "{q}", "{q}:dead", "{q}:options", "schedules", "")
    assert row[:2] == ["id", "sync"]
