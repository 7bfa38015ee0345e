"""The backend for Django's tasks framework, with a real server."""

import subprocess
import sys
import time
from contextlib import suppress
from datetime import timedelta

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.test import TransactionTestCase, override_settings
from django.utils import timezone
from django_tasks import default_task_backend, signals, task_backends
from django_tasks.exceptions import TaskResultDoesNotExist

from corndogs_client import ResultMissing, Submit, TaskFailed
from corndogs_client.django import Backend
from corndogs_client.django._worker_app import WorkerApp

from .tasks import crash_once, divide, parse, repeat

client = default_task_backend.client


def working(alias="default"):
    return WorkerApp(task_backends[alias]).working()


def finished(result):
    with suppress(TaskFailed, ResultMissing):
        client.result(result.id, timeout=timedelta(minutes=1))
    return result.task.get_result(result.id)


class BackendTests(TransactionTestCase):
    databases = "__all__"

    def setUp(self):
        self.signals = []
        for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
            signal.connect(self.record)

    def record(self, task_result, **_):
        self.signals.append(task_result.status)

    def test_result_has_arguments_value_and_times(self):
        task = repeat.using(priority=-5, queue_name="mail")
        result = task.enqueue("ab", times=2)
        assert task.get_result(result.id) == result
        with working():
            result = finished(result)
        assert (result.task, result.args, result.kwargs, result.return_value) == (task, ["ab"], {"times": 2}, "abab")
        assert result.enqueued_at <= result.started_at <= result.finished_at
        assert self.signals == ["READY", "RUNNING", "SUCCESSFUL"]

    def test_exception_is_final_unless_retries_are_enabled(self):
        for alias, queue, attempts in (("default", "default", 1), ("retrying", "retried", 2)):
            self.signals.clear()
            result = divide.using(backend=alias, queue_name=queue).enqueue(0)
            with working(alias):
                result = finished(result)
            assert (result.status, result.attempts, result.args) == ("FAILED", attempts, [0])
            assert result.errors[0].exception_class is ZeroDivisionError
            assert "1 / number" in result.errors[0].traceback
            assert self.signals == ["READY", *["RUNNING"] * attempts, "FAILED"]

    def test_only_an_oversized_return_value_is_missing(self):
        with working():
            assert finished(repeat.enqueue("x" * 70_000, times=0)).return_value == ""
            result = finished(repeat.enqueue("x", times=70_000))
        with pytest.raises(ResultMissing, match="at most 65536"):
            _ = result.return_value

    def test_task_is_submitted_when_all_transactions_have_committed(self):
        with transaction.atomic("other"):
            with transaction.atomic():
                kept = divide.enqueue(1)
            with transaction.atomic():
                discarded = divide.enqueue(2)
                transaction.set_rollback(True)
            assert client.get(kept.id) is None
        assert client.cancel(kept.id)
        assert self.signals == ["READY"]
        for unknown in (discarded.id, "123"):
            with pytest.raises(TaskResultDoesNotExist):
                divide.get_result(unknown)

    def test_return_value_may_contain_nan_and_infinity(self):
        with working():
            assert repr(finished(parse.enqueue("nan", "-inf", "1")).return_value) == "[nan, -inf, 1.0]"

    def test_manual_commit_submits_each_task_once(self):
        callbacks = []
        self.addCleanup(transaction.set_autocommit, True)
        transaction.set_autocommit(False)
        for end in (transaction.commit, transaction.rollback, transaction.commit):
            with transaction.atomic():
                result = divide.enqueue(1)
                transaction.on_commit(lambda: callbacks.append("ran"))
                with transaction.atomic():
                    divide.enqueue(2)
                    transaction.set_rollback(True)
            assert client.get(result.id) is None
            end()
            assert bool(client.cancel(result.id)) == (end is transaction.commit)
        assert not callbacks
        transaction.set_autocommit(True)
        assert (self.signals, callbacks) == (["READY"] * 2, ["ran"])

    def test_deferred_task_keeps_its_time_and_fails_if_canceled(self):
        for has_zones in (True, False):
            with override_settings(USE_TZ=has_zones):
                task = divide.using(run_after=timezone.now() + timedelta(hours=1))
                result = task.enqueue(1)
                assert divide.get_result(result.id).task == task
            client.cancel(result.id)
            result.refresh()
            assert (result.status, result.errors[0].exception_class) == ("FAILED", TaskFailed)

    def test_worker_releases_names_that_are_not_tasks(self):
        with working():
            for name in ("os.getpid", "this.s"):
                task = client.submit(Submit("default", metadata={"function": name}))
                while not (error := client.get(task).last_error):
                    time.sleep(0.01)
                assert "no Django task is named" in error
                client.cancel(task)
        assert "this" not in sys.modules

    def test_command_discovers_tasks_and_retries_after_a_crash(self):
        worker = subprocess.Popen([sys.executable, "-m", "django", "corndogs_worker", "-p", "1", "-c", "1"])
        try:
            result = finished(crash_once.enqueue())
        finally:
            worker.terminate()
        assert worker.wait() == 0
        assert (result.return_value, result.attempts) == (result.id, 2)

    def test_unknown_option_is_rejected(self):
        with pytest.raises(ImproperlyConfigured, match="unknown option 'address'"):
            Backend("default", {"OPTIONS": {"address": "localhost"}})
