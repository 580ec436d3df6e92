"""Runs frozen tests with nextest, and remembers which have passed."""

import json
import os
import signal
import subprocess
import sys
import threading

from . import history, schedule
from .frozen import Frozen
from .places import ROOT
from .selection import Test, filters

# A killed server leaks its shared memory, and the kernel allows 4,096 System V segments. These namespaces
# release it when the run ends.
PRIVATE_SHM = ["unshare", "--ipc", "--mount", "sh", "-euc", 'mount -t tmpfs tmpfs /dev/shm; exec "$@"', "tests"]
# They decide what a test covers, so a resumed run takes them over.
KEPT_VARIABLES = (
    "SEEDS",
    "JUDGE_SEEDS",
    "PGAA_TEST_ROW_LOCKS",
    "ONE_WRITER",
    "PGAA_TEST_RELEASE",
    "PGAA_TEST_AGENT",
    "PGAA_TEST_TIMERS",
)


def start(frozen: Frozen, tests: list[Test]) -> int:
    if not tests:
        sys.exit("No test is selected.")
    if unknown := set(tests) - set(frozen.tests()):
        sys.exit(f"These tests don't exist: {sorted(test.name for test in unknown)}")
    variables = {name: os.environ[name] for name in KEPT_VARIABLES if name in os.environ}
    (frozen.path / "passed").touch()
    plan = {"tests": tests, "variables": variables, "server": history.server()}
    (frozen.path / "plan.json").write_text(json.dumps(plan))
    return resume(frozen)


def resume(frozen: Frozen) -> int:
    plan = json.loads((frozen.path / "plan.json").read_text())
    os.environ.update(plan["variables"])
    if plan["server"] != history.server():
        sys.exit(f"That run used another server. Continue it with .ci/with-{plan['server']} make test-resume")
    passed = {Test(*line.split()) for line in (frozen.path / "passed").read_text().splitlines()}
    left = [test for test in map(Test._make, plan["tests"]) if test not in passed]
    print(f"== {len(left)} of {len(plan['tests'])} tests, built from {frozen.commit()}", flush=True)
    code, failed = run(frozen, left) if left else (0, [])
    if failed:
        history.print_last_passes(failed)
    if code:
        print("`make test-resume` runs what has not passed, with the same programs.")
    else:
        frozen.remove()
    return code


def forward_interruptions(nextest: subprocess.Popen[str]) -> threading.Event:
    """Lets nextest end the run, so that it still reports what has passed. Ctrl-C reaches it by itself."""
    interrupted = threading.Event()

    def handle(number: int, _frame: object) -> None:
        interrupted.set()
        if number == signal.SIGTERM:
            nextest.terminate()

    signal.signal(signal.SIGINT, handle)
    signal.signal(signal.SIGTERM, handle)
    return interrupted


def run(frozen: Frozen, tests: list[Test]) -> tuple[int, list[Test]]:
    """Returns nextest's exit code, and the scenarios that failed."""
    command = [*frozen.nextest("run"), "--message-format=libtest-json", *filters(tests)]
    slots, configuration = schedule.configuration(tests, len(os.sched_getaffinity(0)))
    (frozen.path / "nextest.toml").write_text(configuration)
    command += [f"--test-threads={slots}", f"--config-file={frozen.path / 'nextest.toml'}"]
    environment = {**os.environ, "NEXTEST_EXPERIMENTAL_LIBTEST_JSON": "1"}
    if os.environ.get("PGAA_TEST_TIMEOUT_SCALE", "1") != "1" or "JUDGE_SEEDS" in os.environ:
        command.append("--profile=unlimited")
    measured = frozen.path / "processor"
    measured.mkdir(exist_ok=True)
    runner = [sys.executable, "-IS", str(ROOT / ".ci/runner/measure.py"), str(measured)]
    if release := os.environ.get("PGAA_TEST_RELEASE"):
        runner += [str(ROOT / ".ci/server-versions"), release, "test"]
    command += ["--config", f"target.'cfg(all())'.runner = {json.dumps(runner)}"]
    if os.geteuid() == 0:
        command = [*PRIVATE_SHM, *command]
    failed = []
    with subprocess.Popen(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, text=True) as nextest:
        interrupted = forward_interruptions(nextest)
        for event in map(json.loads, nextest.stdout or []):
            if event["type"] != "test" or event["event"] not in ("ok", "failed"):
                continue
            if event["event"] == "failed" and interrupted.is_set():
                continue
            binary, _, name = event["name"].partition("$")
            test = Test(binary.rpartition("::")[2], name)
            # Another agent says nothing about this commit.
            if test.is_scenario() and "PGAA_TEST_AGENT" not in os.environ:
                times = measured / "-".join(test)
                processor = float(times.read_text()) if times.exists() else 0
                history.record(test, frozen.commit(), event["event"], event.get("exec_time", 0), processor)
            if event["event"] == "ok":
                with (frozen.path / "passed").open("a") as passed:
                    print(*test, file=passed)
                continue
            history.record_reason(test, event.get("stdout", ""))
            if test.is_scenario():
                failed.append(test)
    return nextest.returncode, failed
