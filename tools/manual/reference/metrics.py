"""The Prometheus metrics. They are read from the code, because a node exports some only after they were recorded."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from tools.manual.reference import markup, source
from tools.manual.reference.source import STRING, SourceError

_NAME = r'"((?:corndogs|process)_\w+)"'
# A name that is followed by its help, in a call or in a tuple of a table.
_DEFINITION = rf"(?:(\w+)!?)?\(\s*{_NAME},\s*(?:Unit::\w+,\s*)?({STRING})(?!\s*=>)"
_RECORDING = rf"\b(?:counter|gauge|histogram)!\(\s*{_NAME}([^)]*)"
_TYPE = r"(?:describe_)?(counter|gauge|histogram)s?"
_DEFINING_FILES = r"crates/server/src/http/metrics/|crates/postgres/src/metrics"

# The labels of the metrics that `MetricsText::gauges` writes. The code computes them, so a test checks them instead.
_GAUGE_LABELS = {
    "corndogs_build_info": ["version"],
    "corndogs_certificate_end_timestamp_seconds": ["of"],
    "corndogs_function_recent_events": ["queue", "function", "event"],
    "corndogs_function_run_seconds": ["queue", "function", "percentile"],
    "corndogs_history_bytes": ["kind"],
    "corndogs_history_limit_bytes": ["kind"],
    "corndogs_limit_units": ["limit", "condition"],
    "corndogs_limit_waiting_seconds": ["limit"],
    "corndogs_live_tasks": ["condition"],
    "corndogs_peer_lag_entries": ["peer"],
    "corndogs_peer_replication_stalled": ["peer"],
    "corndogs_queue_held_up": ["queue"],
    "corndogs_queue_max_bytes_usage_ratio": ["queue"],
    "corndogs_queue_paused": ["queue"],
    "corndogs_queue_recent_events": ["queue", "event"],
    "corndogs_queue_stored_bytes": ["queue", "kind"],
    "corndogs_queue_tasks": ["queue", "condition"],
    "corndogs_queue_wait_exceeded": ["queue"],
    "corndogs_queue_waiting_seconds": ["queue"],
    "corndogs_relay_reaches": ["peer"],
    "corndogs_schedule_failed_tasks": ["schedule"],
    "corndogs_schedule_failed_attempts": ["schedule"],
    "corndogs_schedule_last_success_timestamp_seconds": ["schedule"],
    "corndogs_stage_held_up": ["queue", "state"],
    "corndogs_stage_recent_events": ["queue", "state", "event"],
    "corndogs_stage_tasks": ["queue", "state", "condition"],
    "corndogs_stage_wait_exceeded": ["queue", "state"],
    "corndogs_stage_wait_intended": ["queue", "state", "reason"],
    "corndogs_stage_waiting_seconds": ["queue", "state"],
    "corndogs_state_differs": ["peer"],
    "corndogs_stored_bytes": ["kind"],
    "corndogs_tasks_in_queue": ["queue", "current_state"],
}


@dataclass(frozen=True)
class Metric:
    """A metric family."""

    name: str
    type: str
    labels: list[str]
    help: str


def metrics() -> list[Metric]:
    """Returns the metrics of the server and the relay, ordered by name."""
    paths = source.files()
    recorded = {
        name: re.findall(r'"(\w+)"\s*=>', arguments)
        for path in paths
        for name, arguments in re.findall(_RECORDING, source.read(path))
    }
    texts = [source.read(path) for path in paths if re.match(_DEFINING_FILES, path)]
    found = {metric.name: metric for text in texts for metric in _definitions(text, recorded)}
    named = {name for text in texts for name in re.findall(_NAME, text)} | recorded.keys() | _GAUGE_LABELS.keys()
    if undefined := named - found.keys():
        raise SourceError(f"cannot find the type and help of these metrics: {sorted(undefined)}")
    return [found[name] for name in sorted(found)]


def parts() -> dict[str, str]:
    """Returns the generated parts of the page."""
    groups: dict[str, list[tuple[str, ...]]] = {"server": [], "process": [], "relay": []}
    for metric in metrics():
        group = "relay" if "_relay_" in metric.name else "process" if metric.name.startswith("process_") else "server"
        row = (markup.code(metric.name), metric.type, markup.codes(metric.labels), markup.sentence(metric.help))
        groups[group].append(row)
    return {group: markup.table(["Metric", "Type", "Labels", "Description"], rows) for group, rows in groups.items()}


def _definitions(text: str, recorded: dict[str, list[str]]) -> Iterator[Metric]:
    for definition in re.finditer(_DEFINITION, text):
        function, name, help_literal = definition.groups()
        # The entries of a table get their type from the loop that follows it.
        typed = re.fullmatch(_TYPE, function) if function else re.search(rf"{_TYPE}!?\(name,", text[definition.end() :])
        if not typed:
            raise SourceError(f"cannot find the type of {name}")
        if (function == "gauges") != (name in _GAUGE_LABELS):
            raise SourceError(f"the labels of {name} have changed: update _GAUGE_LABELS in {__name__}")
        yield Metric(name, typed[1], _GAUGE_LABELS.get(name, recorded.get(name, [])), source.unquote(help_literal))
