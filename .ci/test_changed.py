"""The rules of changed.py, applied to this repository."""

import unittest

from changed import EVERYTHING, PACKAGE_SUITES, PREFIX_SUITES, Project, git_paths, read_project, readers


class ChangedTest(unittest.TestCase):
    project: Project

    @classmethod
    def setUpClass(cls) -> None:
        cls.project = read_project()

    def select(self, *paths: str) -> set[str]:
        return set(self.project.select(set(paths)))

    def test_a_library_selects_its_dependents_and_all_that_runs_the_binary(self) -> None:
        suites = self.select("crates/perennial-meta/src/lib.rs")
        self.assertLessEqual({"crates:perennial-meta", "crates:perennial-jobmanager", "clusters", "tools", "scripts"}, suites)
        self.assertFalse({"crates", "crates:perennial-kafka", "chaos"} & suites)

    def test_test_support_selects_the_tests_that_use_it(self) -> None:
        suites = self.select("tests/servers/src/kafka.rs")
        self.assertLessEqual({"crates:perennial-kafka", "crates:perennial-connectors", "clusters"}, suites)
        self.assertFalse({"crates:perennial-types", "scripts"} & suites)

    def test_a_test_selects_only_its_suite(self) -> None:
        self.assertEqual(self.select("crates/perennial-kafka/tests/it/producer.rs"), {"crates:perennial-kafka"})
        self.assertEqual(self.select("tests/it/group.rs", "tests/dbt"), {"clusters", "dbt"})

    def test_a_page_selects_the_tests_that_read_it(self) -> None:
        self.assertEqual(self.select("CONTRIBUTING.md", "crates/README.md"), set())
        self.assertEqual(self.select("docs/concepts.md"), {"packages"})
        self.assertEqual(self.select(*readers({"docs/docker-compose.md"})), {"compose"})
        self.assertEqual(self.select(*readers({"docs/proxies.md"})), {"clusters"})

    def test_an_embedded_page_is_source(self) -> None:
        self.assertIn("scripts", self.select("crates/perennial-commands/template/README.md"))

    def test_shared_and_unknown_files_select_everything(self) -> None:
        for path in ("Cargo.lock", "tests/run", "deploy/kafka/start", "new/file"):
            self.assertEqual(self.select(path, "crates/perennial-meta/src/lib.rs", "tests/dbt"), EVERYTHING, path)

    def test_the_rules_name_only_what_exists(self) -> None:
        packages = {package.name for package in self.project.packages}
        known = EVERYTHING | {"core"} | self.project.scripts | {f"crates:{name}" for name in packages}
        self.assertLessEqual(PACKAGE_SUITES.keys(), packages)
        self.assertLessEqual(set[str]().union(*PREFIX_SUITES.values(), *PACKAGE_SUITES.values()), known)
        files = git_paths("ls-files", "--cached", "--others", "--exclude-standard")
        self.assertEqual([prefix for prefix in PREFIX_SUITES if not any(file.startswith(prefix) for file in files)], [])
