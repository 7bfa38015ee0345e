"""The command `manage.py corndogs_worker`."""

import argparse
import sys
from typing import Any

from django.core.management.base import BaseCommand, CommandError

from ...._command import add_worker_options, run_worker
from ..._backend import Backend
from ..._framework import task_backends
from ..._worker_app import WorkerApp


class Command(BaseCommand):  # type: ignore[misc]
    """`corndogs-worker` for the tasks of Django's framework."""

    help = "Run a worker for the project's tasks until Ctrl-C or SIGTERM."
    # Each process of the worker would repeat them.
    requires_system_checks = ()

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        """Adds the options of `corndogs-worker`."""
        parser.add_argument(
            "--backend", default="default", metavar="ALIAS", help="key in the setting TASKS (default: default)"
        )
        add_worker_options(parser)
        self._parser = parser

    def handle(self, *, backend: str, **options: Any) -> None:
        """Runs the worker, and exits."""
        if backend not in task_backends or not isinstance(selected := task_backends[backend], Backend):
            raise CommandError(f'TASKS[{backend!r}] must have the BACKEND "corndogs_client.django.Backend"')
        if (options["processes"] or options["reload"]) and not self._called_from_command_line:
            raise CommandError("--processes and --reload start the program again, so call_command cannot use them")
        command = [sys.executable, *sys.orig_argv[1:]]
        run_worker(self._parser, argparse.Namespace(**options), lambda: WorkerApp(selected), command)
