#!/usr/bin/env -S python3 -B
"""Records what a released binary does with the corpus, or checks a binary against that recording: see corpus/README.md."""

import argparse
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from replay_compare import Outcome, difference, is_success, mismatches, summarize
from replay_corpus import Recording, Scenario, format_recording, load_recording, load_scenarios, recording_path
from replay_manual import lacking, read_manual, subcommands
from replay_run import Run, can_isolate, run_isolated, with_flags

CANNOT_RUN = 77
# Scenarios mostly wait.
PARALLEL_RUNS = 4


def run_all(
    binary: Path, scenarios: list[Scenario], expected: dict[str, Recording]
) -> Iterator[tuple[Scenario, dict[str, dict[str, Outcome]]]]:
    """Yields each scenario with its outcomes by variant and step key."""
    # Both have the sample jobs, and each submission hashes its artifact.
    small = binary.with_name("perennial-examples")
    artifact = small if small.exists() else binary
    with ThreadPoolExecutor(PARALLEL_RUNS) as pool:
        runs = {
            (scenario.name, variant): pool.submit(
                run_isolated, Run(binary, artifact, scenario.steps, variant, expected.get(scenario.name, {}))
            )
            for scenario in scenarios
            for variant in scenario.variants
        }
        try:
            for scenario in scenarios:
                yield scenario, {variant: runs[scenario.name, variant].result() for variant in scenario.variants}
        finally:
            pool.shutdown(cancel_futures=True)


def report(scenario: Scenario, variant: str, key: str, text: str, outcome: Outcome) -> None:
    print(f"{scenario.name} ({variant}): {with_flags(key, variant)}\n  {text}")
    for line in (outcome.stdout.splitlines()[-3:] + outcome.stderr.splitlines())[-8:]:
        print(f"  | {line[:300]}")


def check(binary: Path, scenarios: list[Scenario]) -> bool:
    expected = {scenario.name: load_recording(scenario) for scenario in scenarios}
    if errors := [error for scenario in scenarios for error in mismatches(scenario, expected[scenario.name])]:
        sys.exit("\n".join(errors))
    steps = broken = 0
    for scenario, variants in run_all(binary, scenarios, expected):
        for variant, outcomes in variants.items():
            steps += len(outcomes)
            for step in scenario.steps:
                if step.key not in outcomes:
                    last = list(outcomes)[-1]
                    report(scenario, variant, last, "the remaining steps cannot run without its output", outcomes[last])
                    broken += 1
                    break
                if found := difference(step, variant, expected[scenario.name][step.key], outcomes[step.key]):
                    report(scenario, variant, step.key, found, outcomes[step.key])
                    broken += 1
    print(f"{steps} steps in {len(scenarios)} scenarios, {broken} broken")
    return broken == 0


def record(binary: Path, scenarios: list[Scenario]) -> bool:
    is_complete = True
    for scenario, variants in run_all(binary, scenarios, {}):
        steps = scenario.steps
        reported = set()
        for variant, outcomes in variants.items():
            last = list(outcomes)[-1] if len(outcomes) < len(steps) else None
            for key, outcome in outcomes.items():
                if key == last or not (is_success(outcome.code) or (key, outcome.code) in reported):
                    reported.add((key, outcome.code))
                    report(scenario, variant, key, "timed out" if outcome.code is None else f"ends with {outcome.code}", outcome)
        if any(len(outcomes) < len(steps) for outcomes in variants.values()):
            print(f"{scenario.name} stopped early and is not recorded")
            is_complete = False
            continue
        recording = {step.key: summarize(step, {variant: outcomes[step.key] for variant, outcomes in variants.items()}) for step in steps}
        recording_path(scenario).write_text(format_recording(recording))
    return is_complete


def covers_manual(binary: Path, commit: str) -> bool:
    steps = [step.command for scenario in load_scenarios() for step in scenario.steps]
    lines = lacking(read_manual(commit), steps, subcommands(binary))
    for line in lines:
        print(f"the corpus lacks: {line}")
    return not lines


def main() -> int:
    common = argparse.ArgumentParser(add_help=False)
    common.add_argument("binary", type=Path)
    common.add_argument("--scenario", action="append", choices=[scenario.name for scenario in load_scenarios()], help="only this one")
    parser = argparse.ArgumentParser(description=__doc__)
    actions = parser.add_subparsers(dest="action", required=True)
    actions.add_parser("check", parents=[common])
    actions.add_parser("record", parents=[common]).add_argument("commit", help="the commit with the binary's manual")
    args = parser.parse_args()

    binary = args.binary.resolve()
    if not binary.is_file():
        parser.error(f"{binary} is not a file")
    if not can_isolate():
        print("it needs root or user namespaces")
        return CANNOT_RUN
    chosen = [one for one in load_scenarios() if one.name in (args.scenario or [one.name])]
    skipped = [one for one in chosen if subprocess.run(["bash", "-c", one.needs], capture_output=True, check=False).returncode]
    scenarios = [one for one in chosen if one not in skipped]
    if args.action == "check":
        passed = check(binary, scenarios)
    else:
        passed = record(binary, scenarios) & covers_manual(binary, args.commit)
    for scenario in skipped:
        print(f"the scenario {scenario.name} needs `{scenario.needs}` to succeed")
    if not passed:
        return 1
    return CANNOT_RUN if skipped else 0


if __name__ == "__main__":
    sys.exit(main())
