"""Runs the tests of django_project, which uses `django.tasks`. Each version of Django has its own environment."""

import subprocess
import sys

import pytest
from programs import HERE, ROOT, until
from python_programs import only_python, write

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
REPORTS = """
import django_tasks.signals, sentry_sdk

class Transport(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            emit("sentry", type=event.get("exception", {"values": [{}]})["values"][-1].get("type"))

sentry_sdk.init(transport=Transport())
for name in ("task_enqueued", "task_started", "task_finished"):
    getattr(django_tasks.signals, name).connect(lambda name=name, **_: emit(name), weak=False)

from shop.tasks import flaky, opaque, slow
flaky.get_backend().worker(), slow.get_backend().worker("brief")
flaky.enqueue(1), flaky.enqueue(2), opaque.enqueue(), slow.enqueue()
Queue(URL, "default").submit({}, name="os.getpid")
"""


def install(directory, *packages):
    """Returns the directory with the programs of a new environment."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", directory / "venv"], check=True)
    programs = directory / "venv/bin"
    pip = [sys.executable, "-m", "pip", f"--python={programs / 'python'}", "install", "--quiet", "--no-compile"]
    subprocess.run([*pip, ROOT / "client/python", *packages], check=True)
    return programs


@pytest.mark.parametrize(("django", "flags"), [("6.0.*", []), ("6.1.*", ["--processes=2", "--start-method=spawn"])])
def test_a_project_needs_only_a_setting(app, url, tmp_path, django, flags):
    programs = install(tmp_path, f"django=={django}")
    subprocess.run([programs / "python", "-c", FORWARD_ANNOTATIONS], check=True)

    variables = {"PYTHONPATH": str(HERE / "django_project"), "WEIR_URL": url}
    worker = app.spawn([programs / "weir-queue", "--django=shop.settings", *flags], **variables)
    app.spawn([programs / "django-admin", "test", "--settings=shop.settings", "shop.tests"], **variables).finish()
    assert worker.log.count("path=shop.tasks.flaky state=FAILED") == 1
    assert worker.log.count("path=shop.tasks.flaky state=SUCCESSFUL") == 1
    until(lambda: worker.log.count("path=shop.tasks.slow state=FAILED") == 1)
    assert "path=shop.tasks.opaque state=SUCCESSFUL" not in worker.log


@pytest.mark.parametrize(("django", "sentry"), [("6.0.*", "2.*"), ("6.1.*", "3.*")])
def test_sentry_gets_one_event_per_dead_task_and_the_backport_its_signals(app, url, tmp_path, django, sentry):
    programs = install(tmp_path, f"django=={django}", f"sentry-sdk=={sentry}", "django-tasks==0.12.*")
    variables = {"PYTHONPATH": str(HERE / "django_project"), "WEIR_URL": url}
    write(app, REPORTS)
    for flags in ([], ["--processes=1"]):
        command = [programs / "weir-queue", "--django=shop.settings", "program.py", "--drain", "--json", *flags]
        worker = app.spawn(command, **variables)
        worker.finish()
        assert sorted(str(each["type"]) for each in worker.events("sentry")) == ["Fatal", "JobFailed", "KeyError", "TypeError"]
        assert [len(worker.events(f"task_{each}")) for each in ("enqueued", "started", "finished")] == [4, 7, 4]
