"""The outcome of each scenario that has run on this machine, and reports of them."""

import datetime
import os
import re
from typing import NamedTuple

from .places import NOTES
from .selection import Test

HISTORY = NOTES / "history"
RECENT = NOTES / "recent"
REASONS = NOTES / "reasons"
# A test's error or panic, without the backtrace.
ERROR = re.compile(r"^(?:Error: |thread .* panicked at ).*(?:\n(?![Ss]tack backtrace|test ).*){0,8}", re.MULTILINE)


class Outcome(NamedTuple):
    day: str
    commit: str
    server: str
    result: str
    seconds: str
    binary: str
    name: str
    # Older lines of the history lack it.
    processor_seconds: str = ""


def server() -> str:
    return os.environ.get("PGAA_TEST_RELEASE") or os.environ.get("PGAA_TEST_SERVER") or "host"


def record(test: Test, commit: str, result: str, seconds: float, processor_seconds: float) -> None:
    day = datetime.datetime.now(datetime.UTC).date().isoformat()
    outcome = Outcome(day, commit, server(), result, f"{seconds:.1f}", *test, f"{processor_seconds:.1f}")
    for path in HISTORY, RECENT:
        with path.open("a") as file:
            print(*outcome, file=file)


def record_reason(test: Test, output: str) -> None:
    """Keeps the error of a failed test. In the test's own output it follows hundreds of lines of logs."""
    errors = ERROR.findall(output) or ["It printed no error."]
    with REASONS.open("a") as file:
        print(f"{test.name} ({server()})\n{errors[-1].strip()[:2000]}\n", file=file)


def clear() -> None:
    for path in RECENT, REASONS:
        path.unlink(missing_ok=True)


def read(recent: bool = False) -> list[Outcome]:
    path = RECENT if recent else HISTORY
    return [Outcome(*line.split()) for line in path.read_text().splitlines()] if path.exists() else []


def print_last_passes(scenarios: list[Test]) -> None:
    outcomes = [outcome for outcome in read() if outcome.server == server()]
    last = {Test(it.binary, it.name): it for it in outcomes}
    passed = {Test(it.binary, it.name): it for it in outcomes if it.result == "ok"}
    print(f"{'LAST PASSED':<27} SCENARIO")
    for test in scenarios:
        when = f"{passed[test].day} {passed[test].commit}" if test in passed else "never"
        since = f"  (FAILED at {last[test].commit})" if last.get(test) != passed.get(test) else ""
        print(f"{when:<27} {test.name}{since}")


def print_durations() -> None:
    outcomes = sorted(read(recent=True), key=lambda it: -float(it.seconds))
    print("elapsed  processor")
    for it in outcomes:
        mark = "" if it.result == "ok" else "FAILED "
        print(f"{it.seconds:>7} {it.processor_seconds:>8} s  {mark}{it.name} ({it.server})")
    failed = sum(it.result != "ok" for it in outcomes)
    print(f"{len(outcomes) - failed} scenarios passed, {failed} failed")
    if REASONS.exists():
        print(f"== why tests failed\n{REASONS.read_text()}", end="")
