"""XTAKE, XSETTLE and guards from redis-py at its defaults: receipts.py cluster|plain PORT"""

import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

from checks import main, test, until
from redis import Redis, RedisCluster, ResponseError

SCRIPT = """
redis.call('XSETTLE', KEYS[1], 'g', 'GUARD', 'DONE', 'RECEIPTS', 1, ARGV[1])
return redis.call('HINCRBY', KEYS[2], 'n', 1)"""


def queues(r):
    """Yields a new stream with a group on each of three shards."""
    for tag in "abc":
        key = f"{{{tag}}}:{uuid.uuid4().hex}"
        r.xgroup_create(key, "g", "0", mkstream=True)
        r.execute_command("XGROUP POLICY", key, "g", "ACKWAIT", 600_000)
        yield key


def take(r, key, *options):
    return r.execute_command("XTAKE", key, "g", "w", *options)


def settle(r, key, job, *action):
    return r.execute_command("XSETTLE", key, "g", *action, "RECEIPTS", 1, job[b"receipt"])


def entry(r, key, job):
    return r.execute_command("XINFO ENTRY", key, "g", job[b"id"])


def error_of(call, *arguments):
    try:
        reply = call(*arguments)
    except ResponseError as error:
        return str(error)
    raise AssertionError(f"expected an error, got {reply}")


@test
def a_receipt_settles_only_its_own_attempt(r):
    for key in queues(r):
        assert take(r, key) is None
        entry_id = r.xadd(key, {"item": "tea"})
        [first] = take(r, key, "COUNT", 5, "TOKEN", "t")
        expected = {b"id": entry_id, b"attempt": 1, b"lease": 600_000, b"error": None, b"fields": [b"item", b"tea"]}
        assert first == {**expected, b"receipt": first[b"receipt"]}
        assert take(r, key, "TOKEN", "t") == [first]
        assert settle(r, key, first, "FAIL", "DELAY", 0, "ERROR", "cold") == [b"ok"]
        [second] = take(r, key)
        assert (second[b"attempt"], second[b"error"]) == (2, b"cold")
        assert entry(r, key, second).items() >= {b"state": b"running", b"owner": b"w", b"error": b"cold"}.items()
        assert [settle(r, key, job, "DONE") for job in (first, second, second)] == [[b"stale"], [b"ok"], [b"repeat"]]


@test
def a_blocked_take_gets_the_next_job(r):
    def take_next(key):
        return next(filter(None, (take(r, key, "BLOCK", 1000) for _ in range(30))))

    for key in queues(r):
        with ThreadPoolExecutor() as pool:
            blocked = pool.submit(take_next, key)
            until("the take waits", lambda key=key: r.xinfo_consumers(key, "g"))
            entry_id = r.xadd(key, {"item": "tea"})
            assert blocked.result()[0][b"id"] == entry_id
        assert take(r, key, "BLOCK", 10) is None


def check_guard(r, commit):
    for key in queues(r):
        r.xadd(key, {"item": "tea"})
        [late] = take(r, key)
        settle(r, key, late, "SILENT")
        [job] = take(r, key)
        assert error_of(commit, key, f"{key}:totals", late).startswith("STALE ")
        assert "WRONGTYPE" in error_of(commit, key, key, job)
        assert commit(key, f"{key}:totals", job) == 1
        assert error_of(commit, key, f"{key}:totals", job).startswith("SETTLED ")
        assert (r.hget(f"{key}:totals", "n"), entry(r, key, job)[b"state"]) == (b"1", b"finished")


@test
def a_guarded_transaction_commits_once(r):
    def commit(key, totals, job):
        with r.pipeline(transaction=True) as transaction:
            settle(transaction, key, job, "GUARD", "DONE")
            transaction.hincrby(totals, "n", 1)
            return transaction.execute()[1]

    check_guard(r, commit)


@test
def a_guarded_script_commits_once(r):
    check_guard(r, lambda key, totals, job: r.eval(SCRIPT, 2, key, totals, job[b"receipt"]))


mode, port = sys.argv[1:]
main("redis-py", lambda: {"cluster": RedisCluster, "plain": Redis}[mode](host="127.0.0.1", port=int(port)))
