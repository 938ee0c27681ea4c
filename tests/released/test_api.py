"""Tests of the comparison in api.py: python3 -B -m unittest discover -s tests/released"""

import unittest

from api import announced_names, breaks, command_lines, option_lines, route_lines

RELEASED = {
    "fn p::run (u32)",
    "struct p::Point",
    "exhaustive p::Point",
    "field p::Point::x u32",
    "enum p::Mode",
    "exhaustive p::Mode",
    "variant p::Mode::Fast",
    "enum p::Error",
    "trait p::Sink",
    "fn p::Sink::write (&Self)",
    "required p::Sink::write",
    "fn p::Sink::flush (&Self)",
    "cli perennial run --detached",
}


def unannounced(current: set[str], changelog: str = "") -> list[str]:
    return breaks(RELEASED, current, announced_names(changelog))


class Comparison(unittest.TestCase):
    def test_a_removed_line_fails(self) -> None:
        for line in ("fn p::run (u32)", "cli perennial run --detached", "exhaustive p::Point"):
            self.assertEqual(unannounced(RELEASED - {line}), [f"removed or changed: {line}"])

    def test_a_changed_signature_fails(self) -> None:
        current = RELEASED - {"fn p::run (u32)"} | {"fn p::run (u64)"}
        self.assertEqual(unannounced(current), ["removed or changed: fn p::run (u32)"])

    def test_a_new_member_of_an_exhaustive_type_fails(self) -> None:
        found = unannounced(RELEASED | {"field p::Point::y u32", "variant p::Mode::Slow"})
        self.assertEqual(found, [f"new member of an exhaustive type: p::{path}" for path in ("Mode::Slow", "Point::y")])

    def test_a_lost_default_fails(self) -> None:
        self.assertEqual(unannounced(RELEASED | {"required p::Sink::flush"}), ["new required trait item: p::Sink::flush"])

    def test_a_new_default_passes(self) -> None:
        self.assertEqual(unannounced(RELEASED - {"required p::Sink::write"}), [])

    def test_a_new_exhaustive_type_fails(self) -> None:
        current = RELEASED | {"struct p::Size", "exhaustive p::Size", "field p::Size::bytes u64"}
        self.assertEqual(unannounced(current), ["new type without #[non_exhaustive]: p::Size"])

    def test_a_removal_passes_if_the_next_release_names_it(self) -> None:
        for line, name in [
            ("fn p::run (u32)", "run"),
            ("fn p::Sink::flush (&Self)", "Sink::flush"),
            ("exhaustive p::Mode", "p::Mode"),
            ("cli perennial run --detached", "perennial run --detached"),
        ]:
            self.assertEqual(unannounced(RELEASED - {line}, f"## 0.2.0\n`{name}`\n## 0.1.0 (abc)"), [])
            self.assertEqual(unannounced(RELEASED - {line}, f"## 0.2.0\n## 0.1.0 (abc)\n`{name}`"), [f"removed or changed: {line}"])

    def test_only_a_removed_type_covers_its_members(self) -> None:
        self.assertEqual(unannounced({line for line in RELEASED if "Sink" not in line}, "`Sink`"), [])
        for name in ("Sink", "flush", "p", "ink::flush"):
            self.assertEqual(len(unannounced(RELEASED - {"fn p::Sink::flush (&Self)"}, f"`{name}`")), 1, name)

    def test_additions_pass(self) -> None:
        added = {"fn p::stop ()", "variant p::Error::Io", "trait p::Source", "required p::Source::read", "option rest.port"}
        second_path = {"struct p::geo::Point", "exhaustive p::geo::Point", "field p::geo::Point::x u32"}
        self.assertEqual(unannounced(RELEASED | added | second_path), [])


class Listing(unittest.TestCase):
    def test_flags(self) -> None:
        completions = '  perennial__subcmd__standalone__subcmd__job)\n    opts="-D --job-id [ARGS]..."\n'
        self.assertEqual(command_lines(completions), {"cli perennial standalone job -D", "cli perennial standalone job --job-id"})

    def test_only_served_routes(self) -> None:
        self.assertEqual(route_lines("| `GET /config` | yes |\n| `GET /other` | no: why |\n"), {"route GET /config"})

    def test_only_tables_of_options(self) -> None:
        page = "| Source | Form |\n| `FLINK_PROPERTIES` | |\n\n| Option | Default |\n| --- | --- |\n| `rest.port` | `8081` |\n"
        self.assertEqual(option_lines(page), {"option rest.port"})
