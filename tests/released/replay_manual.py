"""Finds the command lines and REST operations of a release's manual that the corpus lacks."""

import re
import subprocess
from pathlib import Path

from api import command_lines
from replay_corpus import CORPUS


def read_manual(commit: str) -> str:
    pages = [":/README.md", ":(top,glob)docs/*.md"]
    return subprocess.check_output(["git", "grep", "-h", "", commit, "--", *pages], cwd=CORPUS, text=True)


def subcommands(binary: Path) -> set[str]:
    """Names such as `perennial raft history`."""
    completions = subprocess.check_output([binary, "completion", "bash"], text=True)
    return {line.removeprefix("cli ") for line in command_lines(completions) if " -" not in line}


def invocations(line: str, commands: set[str]) -> list[tuple[str, set[str]]]:
    """The commands of a shell line, each with its flags. Values and the arguments of jobs are left out."""
    found = []
    for arguments in re.findall(r"(?<![^ (/])perennial (?=([^|&;]*))", re.sub(r"""'[^']*'|"[^"]*\"""", "VALUE", line)):
        words = ["perennial", *arguments.split(" -- ")[0].replace(")", " ").split()]
        names = [name for length in range(2, len(words) + 1) if (name := " ".join(words[:length])) in commands]
        if names:
            found.append((names[-1], {word for word in words if re.match(r"--?[a-zA-Z]", word)}))
    return found


def lacking(manual: str, steps: list[str], commands: set[str]) -> list[str]:
    """A command line is covered by a step with the same command and at least its flags."""
    covered = [invocation for step in steps for invocation in invocations(step, commands)]
    blocks = re.findall(r"^ *```[^\n]*\n(.*?)^ *```", re.sub(r" *\\\n *", " ", manual), re.MULTILINE | re.DOTALL)
    lines = {
        line.strip()
        for line in "".join(blocks).splitlines()
        for name, flags in invocations(line.split(" #")[0], commands)
        if not any(name == other and flags <= others for other, others in covered)
    }
    for route in re.findall(r"^\| `([A-Z]+ /[^`]*)` \|(?!.* no:)", manual, re.MULTILINE):
        pattern = re.sub(r"\{\w+\}", "[^/ ]+", route) + r"($|[ ?])"
        if not any(re.match(pattern, step.replace('"', "")) for step in steps):
            lines.add(route)
    return sorted(lines)
