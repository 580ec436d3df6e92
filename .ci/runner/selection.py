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


def part_of(tests: list[Test], part: str) -> list[Test]:
    """Of "K/N", every Nth scenario from the Kth. The first part also has the tests without servers."""
    number, _, of = part.partition("/")
    if not (number.isdecimal() and of.isdecimal() and 1 <= int(number) <= int(of)):
        sys.exit(f"PART is {part!r}: it has to be like 3/8")
    others = [test for test in tests if not test.is_scenario() and int(number) == 1]
    return others + [test for test in tests if test.is_scenario()][int(number) - 1 :: int(of)]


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
