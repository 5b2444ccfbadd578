"""The scenarios of releases 0.1.3 and 0.1.4 pass unchanged with the current libraries and server."""

import subprocess
import sys
from pathlib import Path

import pytest
import released
from programs import ROOT

# It counts requests, which depends on the timing of the worker's tick.
RACY = "test_results_share_a_request_with_a_take_for_the_free_slots"


@pytest.mark.slow
@pytest.mark.parametrize("subject", ["adding", "working", "python", "typescript"])
@pytest.mark.parametrize("release", released.COMMITS)
def test_the_released_scenarios_pass(release: str, subject: str, weir: Path, tmp_path: Path) -> None:
    released.extract(tmp_path, "tests/clients/queues", release=release)
    for name in ("client", "ops"):
        (tmp_path / name).symlink_to(ROOT / name)
    command = [sys.executable, "-m", "pytest", f"tests/clients/queues/test_{subject}.py", f"--weir={weir}"]
    subprocess.run([*command, "-k", f"not {RACY}", f"--basetemp={tmp_path / 'temp'}"], cwd=tmp_path, check=True)
