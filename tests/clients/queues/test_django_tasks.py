"""Runs the tests of django_project, which uses `django.tasks`. Django 6 needs Python 3.12, so it has its own environment."""

import subprocess
import sys

import pytest
from programs import HERE, ROOT, until
from python_programs import only_python

pytestmark = [only_python, pytest.mark.slow]
FORWARD_ANNOTATIONS = """
import dataclasses, weir_queue

@weir_queue.Queue("redis://unused.invalid", "q").task
def ship(orders: list[Order]) -> Order: ...

@dataclasses.dataclass
class Order:
    id: int

assert ship.new_job([Order(7)]).data == {"orders": [{"id": 7}]}
"""


@pytest.mark.parametrize(("django", "flags"), [("6.0.*", []), ("6.1.*", ["--processes=2", "--start-method=spawn"])])
def test_a_project_needs_only_a_setting(app, url, tmp_path, django, flags):
    base = sys.executable
    if sys.version_info < (3, 12):
        base = subprocess.check_output([ROOT / "ops/conda-install", "python"], text=True).strip() + "/python"
    subprocess.run([base, "-m", "venv", "--without-pip", tmp_path / "venv"], check=True)
    programs = tmp_path / "venv/bin"
    pip = [base, "-m", "pip", f"--python={programs / 'python'}", "install", "--quiet", "--no-compile"]
    subprocess.run([*pip, ROOT / "client/python", f"django=={django}"], check=True)

    if subprocess.check_output([base, "-c", "import sys; print(sys.version_info >= (3, 14))"]).startswith(b"True"):
        subprocess.run([programs / "python", "-c", FORWARD_ANNOTATIONS], check=True)

    variables = {"PYTHONPATH": str(HERE / "django_project"), "WEIR_URL": url}
    worker = app.spawn([programs / "weir-queue", "--django=shop.settings", *flags], **variables)
    app.spawn([programs / "django-admin", "test", "--settings=shop.settings", "shop.tests"], **variables).finish()
    assert worker.log.count("path=shop.tasks.flaky state=FAILED") == 1
    assert worker.log.count("path=shop.tasks.flaky state=SUCCESSFUL") == 1
    until(lambda: worker.log.count("path=shop.tasks.slow state=FAILED") == 1)
    assert "path=shop.tasks.opaque state=SUCCESSFUL" not in worker.log
