"""Which tests a command means."""

import re
import sys
from typing import NamedTuple

from .places import ROOT


class Test(NamedTuple):
    binary: str
    name: str

    def is_scenario(self) -> bool:
        return self.binary in ("integration", "boot")


def essential(*stages: str) -> list[Test]:
    """The scenarios that tests/essential lists for these stages."""
    lines = [line.split() for line in (ROOT / "tests/essential").read_text().splitlines() if line and line[0] != "#"]
    return [Test("boot" if stage == "boot" else "integration", name) for stage, name in lines if stage in stages]


def matching(tests: list[Test], pattern: str) -> list[Test]:
    try:
        found = [test for test in tests if re.search(pattern, test.name)]
    except re.error as error:
        sys.exit(f"FILTER is not a regular expression: {error}")
    if not found:
        sys.exit(f"No scenario matches {pattern!r}. `make test-report` lists them.")
    return found


def filters(tests: list[Test]) -> list[str]:
    """nextest's options for exactly these."""
    return [f"--filterset=binary(={binary}) & test(={name})" for binary, name in tests] or ["--filterset=none()"]


def releases_for(test: Test) -> set[str]:
    """The released commits that a scenario's name, or else its source file, refers to. Each takes minutes to build."""
    commits = [line for line in (ROOT / "tests/releases/commits").read_text().splitlines() if line[0] != "#"]
    if named := {commit for commit in commits if commit in test.name}:
        return named
    if "of_the_newest_release" in test.name:
        return {commits[-1]}
    module = ROOT.joinpath("tests/scenarios", test.binary, *test.name.split("::")[:-1])
    source = "".join(path.read_text() for path in (module.with_suffix(".rs"), module / "mod.rs") if path.exists())
    names = {"FIRST_RELEASE": commits[0], "release::newest": commits[-1]} | {commit: commit for commit in commits}
    return {commit for name, commit in names.items() if name in source}
