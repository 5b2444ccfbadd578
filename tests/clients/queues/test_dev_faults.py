"""`weir dev --faults`: the programs of docs/testing.md, and the test servers of both packages."""

import json
import os
import re
import subprocess
import sys

import pytest
from programs import ROOT

GUIDE = (ROOT / "docs/testing.md").read_text()
PROGRAMS = dict(re.findall(r"```python\n# (\S+)\n(.*?)```", GUIDE, re.DOTALL))
CORRECTIONS = re.findall(r"```diff\n-(.*)\n\+(.*)\n```", GUIDE)
MISTAKES = ["producer.py", "consumer.py", "handler.py"]
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
ENVIRONMENT["PYTHONPATH"] = str(ROOT / "client/python/src")

PYTEST_SUITE = """
import pytest
from weir_queue import Queue

@pytest.mark.parametrize("run", range(2))
def test_adding(weir_url, run):
    queue = Queue(weir_url, "q")
    for number in range(5):
        queue.add(number)
    assert queue.counts().waiting == 5
"""
REFUSED_FLUSHES = """
import contextlib, redis
from connection import r, retry

retry(r.xgroup_create, "s", "g", mkstream=True)
retry(r.xadd, "s", {"n": 1}, idmp=("p", b"1"))
for _ in range(3):
    with contextlib.suppress(redis.ResponseError):
        r.execute_command("FLUSHALL", "BOGUS")
pipeline = r.pipeline(transaction=False)
for number in range(10):
    pipeline.xack("s", "g", number)
with contextlib.suppress(redis.ConnectionError):
    pipeline.execute()
"""
NODE_SUITE = """
const { Queue } = require("weir-queue");
const { startWeir } = require("weir-queue/testing");

(async () => {
  const { url, stop } = await startWeir({ faults: true, seed: 7 });
  const queue = new Queue(url, "q");
  for (let number = 0; number < 5; number++) await queue.add(number);
  await stop();
  await stop();
  process.exit();
})();
"""


def skip_if_too_old_for(program):
    if "OLDEST_CLIENTS" in os.environ and "idmp=" in program:
        pytest.skip("IDMP needs redis-py 7.2")


def run_program(weir, directory, name, seed, is_corrected):
    """Returns the exit code and the report."""
    for file, text in PROGRAMS.items():
        for wrong, right in CORRECTIONS if is_corrected else []:
            text = text.replace(wrong, right)
        (directory / file).write_text(text)
    skip_if_too_old_for((directory / name).read_text())
    command = [weir, "dev", "--faults", f"--seed={seed}", "--json", "--", sys.executable, name]
    result = subprocess.run(command, cwd=directory, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    print(result.stderr)
    assert result.returncode == 0 or "AssertionError" in result.stderr
    return result.returncode, json.loads(result.stderr.splitlines()[-1])


def seeds(count):
    return [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, count + 1))]


@pytest.mark.parametrize("seed", seeds(10))
@pytest.mark.parametrize("name", MISTAKES)
def test_each_mistake_of_the_guide_fails_and_is_reported(weir, tmp_path, name, seed):
    status, report = run_program(weir, tmp_path, name, seed, is_corrected=False)
    assert status == 1
    if name == "producer.py":
        rows = [(row["command"], row["key"], row["twice"] > 0) for row in report["unsafe_writes"]]
        assert rows == [("XADD", "orders", True)]
    elif name == "consumer.py":
        assert [(row["stream"], row["pending"] > 0) for row in report["unfinished_jobs"]] == [("mail", True)]
    else:
        assert report["faults"]["repeated-delivery"] > 0


@pytest.mark.parametrize("seed", seeds(20))
@pytest.mark.parametrize("name", MISTAKES)
def test_each_corrected_program_passes_with_a_clean_report(weir, tmp_path, name, seed):
    status, report = run_program(weir, tmp_path, name, seed, is_corrected=True)
    assert (status, report["unsafe_writes"], report["unfinished_jobs"], report["dead_jobs"]) == (0, [], [], [])
    assert report["faults"]["lost-reply"] > 0


def test_the_report_counts_only_what_has_happened(weir, tmp_path):
    skip_if_too_old_for(REFUSED_FLUSHES)
    (tmp_path / "connection.py").write_text(PROGRAMS["connection.py"])
    command = [weir, "dev", "--faults", "--seed=1", "--json", "--", sys.executable, "-c", REFUSED_FLUSHES]
    result = subprocess.run(command, cwd=tmp_path, env=ENVIRONMENT, capture_output=True, text=True, check=True)
    report = json.loads(result.stderr.splitlines()[-1])
    assert [row["waiting"] for row in report["unfinished_jobs"]] == [1]
    assert report["faults"]["lost-acknowledgement"] == 1


@pytest.mark.parametrize("switch", ["pytest", "variable", "typescript"])
def test_the_test_servers_inject_faults_and_print_the_report(weir, tmp_path, switch):
    (tmp_path / "test_application.py").write_text(PYTEST_SUITE)
    command, directory = [sys.executable, "-m", "pytest", "-p", "weir_queue._pytest_plugin"], tmp_path
    environment = {**ENVIRONMENT, "WEIR_BIN": str(weir), "TMPDIR": str(tmp_path)}
    if switch == "pytest":
        command.append("--weir-faults")
    elif switch == "variable":
        environment["WEIR_FAULT_SEED"] = "7"
    else:
        command, directory = ["node", "--eval", NODE_SUITE], ROOT / "client/typescript"
    result = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    output = result.stdout + result.stderr
    assert result.returncode == 0, output
    assert output.count("weir: injected ") == 1
    assert "lost reply" in output
    # The first test's jobs count although the fixture has flushed them.
    assert re.search(rf"^q +1 +\S+ +{5 if switch == 'typescript' else 10} +0$", output, re.MULTILINE), output
    assert switch == "pytest" or "--seed 7 " in output
    assert not list(tmp_path.glob("weir-test-*"))
