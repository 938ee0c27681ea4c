"""Decides whether the outcome of a step is compatible with what the last release did. No I/O."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from urllib.parse import quote

from replay_corpus import Recorded, Recording, Scenario, Step


@dataclass
class Outcome:
    # The exit code or HTTP status; None if the step timed out.
    code: int | None
    stdout: str = ""
    stderr: str = ""


def is_success(code: int | None) -> bool:
    return code is not None and (code == 0 or 200 <= code < 300)


def documents(output: str) -> list[object]:
    """Reads one JSON document, or one for each line. Other output has none."""
    for texts in ([output], output.splitlines()):
        try:
            return [json.loads(text) for text in texts]
        except ValueError:
            continue
    return []


def walk(value: object, path: str = "") -> Iterator[tuple[str, object]]:
    yield path, value
    if isinstance(value, dict):
        for name, child in value.items():
            yield from walk(child, f"{path}/{re.sub('[0-9a-f]{32}', 'ID', quote(name, safe=''))}")
    elif isinstance(value, list):
        for child in value:
            yield from walk(child, f"{path}/[]")


def fields(output: str) -> set[str]:
    """The paths of all JSON fields, such as /jobs/[]/name."""
    return {path for document in documents(output) for path, _ in walk(document) if path and not path.endswith("/[]")}


def vanished(recorded: set[str], output: str) -> list[str]:
    """The outermost recorded fields that the output lacks. An empty list says nothing about the fields of its elements."""
    values = [entry for document in documents(output) for entry in walk(document)]
    present = {path for path, _ in values}
    empty = tuple(f"{path}/[]/" for path, value in values if value == [] and f"{path}/[]" not in present)
    missing = {path for path in recorded - present if not path.startswith(empty)}
    return sorted(path for path in missing if not any(path.startswith(f"{outer}/") for outer in missing))


def difference(step: Step, variant: str, recorded: Recorded, outcome: Outcome) -> str | None:
    code = recorded.codes[variant]
    if outcome.code is None:
        return f"timed out, but ended with {code}"
    if outcome.code == code:
        missing = vanished(recorded.fields, outcome.stdout)
        return f"lacks the fields {' '.join(missing)}" if missing else None
    if outcome.code in step.exceptions or (is_success(outcome.code) and not is_success(code)):
        return None
    return f"ends with {outcome.code} instead of {code}"


def summarize(step: Step, outcomes: dict[str, Outcome]) -> Recorded:
    """What to record of a step's variants. A field that only some of them printed depends on timing."""
    printed = [fields(outcome.stdout) for outcome in outcomes.values()]
    common = set.intersection(*printed)
    opaque = tuple(f"{path.rstrip('/')}/" for path in step.opaque)
    codes = {variant: outcome.code for variant, outcome in outcomes.items() if outcome.code is not None}
    return Recorded(codes, {path for path in common if not path.startswith(opaque)})


def mismatches(scenario: Scenario, recording: Recording) -> list[str]:
    """The steps that an edit of the scenario would otherwise exempt from the comparison."""
    steps = {(step.key, variant) for step in scenario.steps for variant in scenario.variants}
    recorded = {(key, variant) for key, step in recording.items() for variant in step.codes}
    return [
        f"{scenario.name} ({variant}): `{key}` is {'not recorded' if (key, variant) in steps else 'recorded, but no longer runs'}"
        for key, variant in sorted(steps ^ recorded)
    ]
