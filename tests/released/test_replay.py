"""Tests of the comparison and the file formats of replay.py: python3 -B -m unittest discover -s tests/released"""

import unittest

from replay_compare import Outcome, difference, fields, mismatches, summarize, vanished
from replay_corpus import Recorded, format_recording, load_recording, load_scenarios, parse_recording, parse_scenario
from replay_manual import lacking
from replay_run import with_flags

STEP = parse_scenario("test", "perennial list\n  except 5: a reason\n  opaque /paths").steps[0]
JOBS = '{"jobs": [{"id": 1, "tasks": {"running": 2}}], "leader": null}'


def is_compatible(then: int, now: int | None) -> bool:
    return difference(STEP, "plain", Recorded({"plain": then}), Outcome(now)) is None


class Codes(unittest.TestCase):
    def test_a_success_keeps_its_code(self) -> None:
        self.assertTrue(is_compatible(0, 0))
        for then, now in (0, 2), (0, -11), (0, None), (200, 404), (202, 200):
            self.assertFalse(is_compatible(then, now), (then, now))

    def test_a_failure_keeps_its_code_or_succeeds(self) -> None:
        self.assertEqual([is_compatible(8, now) for now in (8, 0, 1, None)], [True, True, False, False])

    def test_an_exception_accepts_only_its_code(self) -> None:
        self.assertEqual([is_compatible(0, now) for now in (5, 6)], [True, False])


class Fields(unittest.TestCase):
    def test_fields_may_be_added(self) -> None:
        self.assertEqual(vanished(fields(JOBS), JOBS.replace("null", '{"id": 1}, "epoch": 2')), [])

    def test_a_renamed_field_is_a_break(self) -> None:
        found = difference(STEP, "plain", Recorded({"plain": 0}, fields(JOBS)), Outcome(0, JOBS.replace("tasks", "subtasks")))
        self.assertEqual(found, "lacks the fields /jobs/[]/tasks")

    def test_a_table_lacks_all_fields(self) -> None:
        self.assertEqual(vanished(fields(JOBS), "ID  NAME"), ["/jobs", "/leader"])

    def test_only_an_empty_list_may_lack_the_fields_of_its_elements(self) -> None:
        self.assertEqual(vanished({"/[]/id"}, "[]"), [])
        for output in "null", "{}", "[1]", "", "[]\n[{}]":
            self.assertEqual(vanished({"/[]/id"}, output), ["/[]/id"], output)

    def test_lines_ids_and_separators(self) -> None:
        self.assertEqual(fields('{"a/b c": 1}\n{"' + "0f" * 16 + '": 2}'), {"/a%2Fb%20c", "/ID"})

    def test_transient_and_opaque_fields_are_not_recorded(self) -> None:
        outcomes = {"plain": Outcome(0, '{"paths": {"a": 1}, "lag": 1}'), "before": Outcome(0, '{"paths": {"a": 1}}')}
        self.assertEqual(summarize(STEP, outcomes), Recorded({"plain": 0, "before": 0}, {"/paths"}))


class Corpus(unittest.TestCase):
    def test_a_recording_is_read_as_it_was_written(self) -> None:
        recording = {"list": Recorded({"plain": 0, "before": 0, "after": 9}, fields(JOBS)), "stop": Recorded({"plain": 5})}
        self.assertEqual(parse_recording(format_recording(recording)), recording)

    def test_each_form_and_repetition_of_a_line_is_a_step(self) -> None:
        scenario = parse_scenario("test", "a [-o json]\na")
        self.assertEqual([step.key for step in scenario.steps], ["a", "a -o json", "a #2"])

    def test_an_exception_needs_a_reason(self) -> None:
        self.assertRaises(ValueError, parse_scenario, "test", "a\n  except 5:")

    def test_an_edited_step_is_reported(self) -> None:
        found = mismatches(parse_scenario("test", "variants plain\nnew"), parse_recording("old\n  0 plain"))
        self.assertEqual(found, ["test (plain): `new` is not recorded", "test (plain): `old` is recorded, but no longer runs"])

    def test_every_step_is_recorded(self) -> None:
        self.assertEqual([error for scenario in load_scenarios() for error in mismatches(scenario, load_recording(scenario))], [])

    def test_global_flags_precede_the_arguments_of_a_job(self) -> None:
        self.assertRegex(with_flags("perennial run ./job --rate 1", "after"), r"^perennial run -m .* \./job --rate 1$")
        self.assertRegex(with_flags("serves perennial taskmanager", "before"), r"^serves perennial -m .* taskmanager$")
        self.assertEqual(with_flags("bin/perennial list", "after"), "bin/perennial list")

    def test_what_only_the_manual_has_is_reported(self) -> None:
        manual = "```console\nperennial run -d job -- --rate 1\nperennial run \\\n  -n job\nperennial tm get tm-1\n```\n"
        manual += "| `GET /jobs/{id}` | yes |\n| `GET /jobs` | yes |\n| `POST /jobs` | no: unsupported |\n"
        steps = ["perennial run -d -p 2 other", "perennial tm list", "GET /jobs/$JOB"]
        commands = {"perennial run", "perennial tm", "perennial tm get", "perennial tm list"}
        self.assertEqual(lacking(manual, steps, commands), ["GET /jobs", "perennial run -n job", "perennial tm get tm-1"])
