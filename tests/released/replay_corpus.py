"""The file formats of the corpus: scenarios and their recordings. corpus/README.md describes them."""

import re
import textwrap
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path

CORPUS = Path(__file__).resolve().parent / "corpus"
VARIANTS = ("plain", "before", "after")
JSON_TOO = " [-o json]"


@dataclass
class Step:
    command: str
    # The command, with a number if the scenario repeats it.
    key: str
    is_query: bool
    until: str | None = None
    keep: dict[str, str] = field(default_factory=dict)
    # The reason for each result that is accepted in place of the recorded one.
    exceptions: dict[int, str] = field(default_factory=dict)
    opaque: list[str] = field(default_factory=list)


@dataclass
class Scenario:
    name: str
    variants: tuple[str, ...] = VARIANTS
    needs: str = "true"
    steps: list[Step] = field(default_factory=list)


@dataclass
class Recorded:
    """What the last release did in one step: its exit code or HTTP status in each variant, and its JSON fields."""

    codes: dict[str, int] = field(default_factory=dict)
    fields: set[str] = field(default_factory=set)


# By step key.
Recording = dict[str, Recorded]


def parse_scenario(name: str, text: str) -> Scenario:
    scenario = Scenario(name)
    seen: Counter[str] = Counter()
    for line in re.sub(r" \\\n +", " ", text).splitlines():
        word, _, rest = line.strip().partition(" ")
        if not word or word.startswith("#"):
            continue
        if line.startswith(" ") and scenario.steps:
            set_attribute(scenario.steps[-1], word, rest)
        elif word == "needs":
            scenario.needs = rest
        elif word == "variants":
            scenario.variants = tuple(rest.split())
        else:
            is_query = JSON_TOO in line or line.startswith("GET ")
            for form in dict.fromkeys(line.replace(JSON_TOO, output) for output in ("", " -o json")):
                seen[form] += 1
                scenario.steps.append(Step(form, form if seen[form] == 1 else f"{form} #{seen[form]}", is_query))
    return scenario


def set_attribute(step: Step, name: str, value: str) -> None:
    if name == "until":
        step.until = value
    elif name == "opaque":
        step.opaque += value.split()
    elif name == "keep" and (match := re.fullmatch(r"(\w+) (.+)", value)):
        step.keep[match[1]] = match[2]
    elif name == "except" and (match := re.fullmatch(r"(\d+): (.+)", value)):
        step.exceptions[int(match[1])] = match[2]
    else:
        raise ValueError(f"invalid attribute of `{step.command}`: {name} {value}")


def parse_recording(text: str) -> Recording:
    recording: Recording = {}
    recorded = Recorded()
    for line in text.splitlines():
        if not line.startswith(" "):
            recorded = recording.setdefault(line, Recorded())
            continue
        subject, *words = line.split()
        if subject.startswith("/"):
            recorded.fields.update(subject + word for word in words)
        else:
            recorded.codes.update(dict.fromkeys(words, int(subject)))
    return recording


def format_recording(recording: Recording) -> str:
    """Writes each result with its variants, and each JSON object with its fields."""
    lines = []
    for key, recorded in recording.items():
        groups: dict[str, list[str]] = defaultdict(list)
        for variant, code in sorted(recorded.codes.items()):
            groups[str(code)].append(variant)
        for parent, _, name in sorted(path.rpartition("/") for path in recorded.fields):
            groups[f"{parent}/"].append(name)
        lines.append(key)
        for group, words in groups.items():
            lines += [f"  {group} {part}" for part in textwrap.wrap(" ".join(words), 120, break_long_words=False, break_on_hyphens=False)]
    return "\n".join(lines) + "\n"


def load_scenarios() -> list[Scenario]:
    return [parse_scenario(path.stem, path.read_text()) for path in sorted(CORPUS.glob("*.steps"))]


def recording_path(scenario: Scenario) -> Path:
    return CORPUS / "recorded" / f"{scenario.name}.txt"


def load_recording(scenario: Scenario) -> Recording:
    path = recording_path(scenario)
    return parse_recording(path.read_text()) if path.exists() else {}
