"""The packages' unit tests, their helpers for tests, and the range of their dependencies."""

import json
import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import redis
from programs import HERE, ROOT, once_per_package

PYTHON, TYPESCRIPT = ROOT / "client/python", ROOT / "client/typescript"
PROJECT = tomllib.loads((PYTHON / "pyproject.toml").read_text())["project"]
PYTEST = [sys.executable, "-m", "pytest", "--quiet"]
HAS_OLDEST_CLIENTS = "OLDEST_CLIENTS" in os.environ
# Between them, these cover error codes, redirects, reconnects, logins and TLS.
BRIEF = "the_clients_are or refusals_name or another_slot or lost_replies or tls_options or first_worker_starts"

PYTEST_SUITE = """
import pytest
from weir_queue import Queue

@pytest.mark.parametrize("run", range(2))
def test_each_test_has_an_empty_server(weir_url, run):
    queue = Queue(weir_url, "q")
    queue.add(run)
    assert queue.counts().waiting == 1
"""
NODE_SUITE = """
const assert = require("node:assert");
const { Queue } = require("weir-queue");
const { startWeir } = require("weir-queue/testing");

(async () => {
  const servers = [await startWeir(), await startWeir()];
  const queues = servers.map(({ url }) => new Queue(url, "q"));
  for (const queue of queues) {
    await queue.add(1);
    queue.worker(() => {});
  }
  for (const queue of queues) assert.equal((await queue.run({ drain: true })).done, 1);
  await servers[0].stop();
  await servers[0].stop();
  process.exit();
})();
"""


def run(command: list[str | Path], directory: Path, status: int = 0, **variables: str | Path) -> str:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    environment = {**inherited, "PYTHONPATH": PYTHON / "src", **variables}
    result = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == status, result.stdout + result.stderr
    return result.stdout + result.stderr


@once_per_package
def test_the_unit_tests_pass(language: str, weir: Path) -> None:
    run(PYTEST if language == "python" else ["npm", "test"], ROOT / "client" / language, WEIR_BIN=weir)


@once_per_package
def test_the_test_server_starts_and_leaves_nothing_behind(language: str, weir: Path, tmp_path: Path) -> None:
    if language == "python":
        (tmp_path / "test_application.py").write_text(PYTEST_SUITE)
        suite = [*PYTEST, "--tb=line", "-p", PROJECT["entry-points"]["pytest11"]["weir_queue"]], tmp_path
    else:
        suite = ["node", "--no-experimental-require-module", "--eval", NODE_SUITE], TYPESCRIPT
    (tmp_path / "weir").symlink_to(weir)
    run(*suite, PATH=f"{tmp_path}:{os.environ['PATH']}", WEIR_BIN="", WEIR_REQUIREPASS="unrelated", TMPDIR=tmp_path)
    assert "set WEIR_BIN" in run(*suite, status=1, WEIR_BIN=tmp_path / "missing", TMPDIR=tmp_path)
    assert "did not start" in run(*suite, status=1, WEIR_BIN="false", TMPDIR=tmp_path)
    assert not list(tmp_path.glob("weir-test-*"))
    run(["pgrep", "--full", f"dir={tmp_path}/"], tmp_path, status=1)


@pytest.mark.skipif(HAS_OLDEST_CLIENTS, reason="all scenarios use them")
def test_some_scenarios_with_the_oldest_clients(weir: Path, tmp_path: Path) -> None:
    options = ["--quiet", f"--weir={weir}", f"--basetemp={tmp_path}/nested", "-k", f"({BRIEF}) and not rust"]
    run([sys.executable, "ops/oldest-clients", HERE, *options], ROOT)


@pytest.mark.skipif(not HAS_OLDEST_CLIENTS, reason="needs ops/oldest-clients")
def test_the_clients_are_the_oldest_that_the_packages_allow() -> None:
    assert f"redis>={redis.__version__.removesuffix('.0')},<9" in PROJECT["dependencies"]
    script = 'console.log(fs.readFileSync(new URL("../package.json", import.meta.resolve("ioredis")), "utf8"))'
    loaded = json.loads(run(["node", "--no-warnings", "--input-type=module", "--eval", script], TYPESCRIPT))
    allowed = json.loads((TYPESCRIPT / "package.json").read_text())["dependencies"]["ioredis"]
    assert allowed.startswith(f"^{loaded['version']} ")


@pytest.mark.slow
@pytest.mark.parametrize("framework", ["celery[redis]==5.5.3 kombu[redis]==5.5.4", "kombu[redis]==5.6.*"])
def test_the_python_package_installs_beside_other_queues(framework: str, tmp_path: Path) -> None:
    # Without a version of kombu[redis], pip 23 tries every release of kombu before an older redis-py.
    pip = [sys.executable, "-m", "pip", "install", "--dry-run", "--ignore-installed"]
    run([*pip, PYTHON, *framework.split(), "arq==0.28.0"], tmp_path)
