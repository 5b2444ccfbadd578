import os
import time
from datetime import timedelta

from asgiref.sync import async_to_sync
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.tasks import default_task_backend
from django.tasks.exceptions import TaskResultDoesNotExist, TaskResultMismatch
from django.test import SimpleTestCase, override_settings
from django.utils import timezone
from weir_queue import Fatal, JobFailed, Queue
from weir_queue.django import WeirBackend

from .tasks import flaky, greet, opaque, pair, slow

URL = os.environ["WEIR_URL"]
queue = Queue(URL, "default")


def finished(result):
    while not result.is_finished:
        time.sleep(0.02)
        result.refresh()
    return result


def error_classes(result):
    return [error.exception_class for error in result.errors]


class BackendTests(SimpleTestCase):
    databases = frozenset(["default"])

    def test_a_task_is_enqueued_when_its_transaction_commits(self):
        with transaction.atomic():
            kept = pair.enqueue(1, 2)
            with transaction.atomic():
                undone = pair.enqueue(3, 4)
                transaction.set_rollback(True)
            self.assertRaises(TaskResultDoesNotExist, kept.refresh)
        assert finished(kept).return_value == [1, 2]
        self.assertRaises(TaskResultDoesNotExist, undone.refresh)

    def test_a_task_that_times_out_fails(self):
        assert error_classes(finished(slow.enqueue())) == [JobFailed]

    def test_a_task_of_a_later_release_waits_without_spending_attempts(self):
        newer = {"args": [1, 2, 3], "kwargs": {}, "checked": True}
        jobs = [queue.submit(newer, name=name) for name in ("shop.tasks.new", "shop.new.task", pair.module_path)]
        for job in jobs:
            while not (status := job.status()).error:
                time.sleep(0.02)
            assert (status.state, status.error.partition(":")[0]) in [(s, "UnknownTask") for s in ("retrying", "running")]
            job.cancel()
        assert error_classes(finished(pair.enqueue(1, 2, 3))) == [TypeError, TypeError]

    def test_a_result_has_its_call_and_its_value(self):
        result = pair.get_result(finished(pair.using(priority=7).enqueue(1, second="é")).id)
        assert (result.args, result.kwargs, result.return_value) == ([1], {"second": "é"}, [1, "é"])
        assert (result.task, result.attempts, result.errors) == (pair.using(priority=7), 1, [])
        assert result.enqueued_at <= result.started_at == result.last_attempted_at <= result.finished_at
        self.assertRaises(TaskResultMismatch, greet.get_result, result.id)

    def test_an_async_task_runs_in_its_queue(self):
        result = finished(async_to_sync(greet.aenqueue)("Ann"))
        assert (result.return_value, Queue(URL, "mail").job(result.id).status().progress) == ("Hello, Ann", "greeting")

    def test_each_failed_attempt_leaves_its_error(self):
        good, bad = finished(flaky.enqueue(1)), finished(flaky.enqueue(2))
        assert (good.return_value, good.attempts, error_classes(good)) == (good.id, 2, [KeyError])
        assert good.started_at < good.last_attempted_at and "unknown" not in good.worker_ids
        assert (bad.status, error_classes(bad)) == ("FAILED", [KeyError, KeyError])
        assert "attempt 2" in bad.errors[1].traceback
        assert error_classes(finished(opaque.enqueue())) == [Fatal]

    def test_a_deferred_task_waits_and_can_be_cancelled(self):
        later = pair.using(run_after=timezone.now() + timedelta(days=400)).enqueue(1, 2)
        finished(pair.using(run_after=timezone.now() - timedelta(days=1)).enqueue(1, 2))
        assert pair.get_result(later.id).status == "READY"
        queue.job(later.id).cancel()
        assert error_classes(finished(later)) == [JobFailed]

    @override_settings(USE_TZ=False)
    def test_times_follow_use_tz(self):
        assert finished(pair.using(run_after=timezone.now()).enqueue(1, 2)).started_at.tzinfo is None

    def test_a_test_can_run_its_own_worker(self):
        options = {"url": URL.removesuffix("/1") + "/2"}
        with self.settings(TASKS={"default": {"BACKEND": "weir_queue.django.WeirBackend", "OPTIONS": options}}):
            for priority in (100, 51, 50, 1, 0, -1, -50, -51):
                pair.using(priority=priority).enqueue(1, 2)
            with default_task_backend.worker() as own:
                assert "".join(job.fields["priority"] for job in own.jobs("waiting")) == "11223445"
                own.add({"args": [1, 2]}, name=pair.module_path)
                assert own.run(drain=True).done == 9

    def test_bad_input_is_explained(self):
        for unknown in ("invented", "", "x" * 2000, 7):
            self.assertRaises(TaskResultDoesNotExist, pair.get_result, unknown)
        self.assertRaisesMessage(ValueError, "512 KiB", pair.enqueue, "x" * 600_000, 1)
        self.assertRaisesMessage(JobFailed, "is not a task", queue.submit({}, name="os.getpid").result)
        for params, message in [
            ({}, 'needs a "url"'),
            ({"OPTIONS": {"url": URL, "retries": 1}}, "unknown option 'retries'"),
            ({"OPTIONS": {"url": URL}, "QUEUES": []}, "must list"),
        ]:
            self.assertRaisesMessage(ImproperlyConfigured, message, WeirBackend, "default", params)
