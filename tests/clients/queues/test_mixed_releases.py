"""Released workers share a group with current ones, which have only the permissions that the released guide lists."""

import contextlib

import pytest
import released
from programs import once_per_package, until
from weir_queue import NewJob

pytestmark = [once_per_package, pytest.mark.slow]
COMMANDS = "+@stream +@transaction +@connection +xtake +xsettle +xschedule +eval +exists +type +del +hget +hset +hexists"
JOBS, KEYS = 200, 10


@pytest.fixture(params=["0.1.3", "0.1.4", None], ids=["level-8", "level-9", "newest"])
def cluster(request, cluster, weir, tmp_path_factory):
    older = request.param and released.upgraded_node(weir, tmp_path_factory.mktemp("node"), request.param)
    with older or contextlib.nullcontext(cluster) as nodes:
        yield nodes


@pytest.fixture(scope="module", params=released.COMMITS)
def tree(request, tmp_path_factory):
    return released.build(tmp_path_factory.mktemp("released"), request.param)


def test_each_job_commits_once_and_in_the_order_of_its_key(app, tree, db, queue, url):
    keys = [f"~{app.name}", f"~{{{app.name}}}:*"]
    db("ACL", "SETUSER", app.name, "on", ">secret", *keys, *COMMANDS.split(), "+cluster|slots", "+rpush")
    commits, options = f"{{{app.name}}}:commits", {"concurrency": 2, "backoff": "10ms"}
    with released.ReleasedPrograms(tree, app.directory, **app.config) as old:
        workers = [old.worker(options=options), app.worker(options=options, url=url.replace("//", f"//{app.name}:secret@"))]
        until(lambda: db("EXISTS", app.name) and len(db("XINFO", "CONSUMERS", app.name, "workers")) == 2)
        data = ({"writes": [["RPUSH", commits, str(n)]], "sleep": 0.01, "failures": int(n % 7 == 0)} for n in range(JOBS))
        queue.add_many(NewJob(each, key=n % KEYS) for n, each in enumerate(data))
        until(lambda: not db("XLEN", app.name))
        for worker in workers:
            worker.process.terminate()
            assert worker.summary()["done"] > 0
    committed = list(map(int, db("LRANGE", commits, 0, -1)))
    assert sorted(committed, key=lambda n: n % KEYS) == sorted(range(JOBS), key=lambda n: n % KEYS)
    assert "NOPERM" not in workers[1].log
