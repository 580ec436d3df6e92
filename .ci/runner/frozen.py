"""A run's own copy of the built programs, which later edits and builds leave alone."""

import fcntl
import json
import os
import pathlib
import shutil
import subprocess
import sys
import time

from .places import NOTES, ROOT, TARGET
from .selection import Test

RUNS = NOTES / "runs"
# So many runs that have not passed stay on disk.
RUNS_KEPT = 3


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


class Frozen:
    """The directory of one run. Raises BlockingIOError while another process uses it."""

    def __init__(self, path: pathlib.Path) -> None:
        self.path = path
        self.lock = (path / "lock").open("w")
        fcntl.flock(self.lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def nextest(self, action: str) -> list[str]:
        """A command that builds nothing."""
        metadata = [f"--{name}-metadata={self.path / name}.json" for name in ("cargo", "binaries")]
        return ["cargo", "nextest", action, "--ignore-default-filter", *metadata, f"--target-dir-remap={self.path}"]

    def tests(self) -> list[Test]:
        suites = json.loads(output(*self.nextest("list"), "--message-format=json"))["rust-suites"].values()
        return sorted(Test(suite["binary-name"], name) for suite in suites for name in suite["testcases"])

    def commit(self) -> str:
        return (self.path / "commit").read_text().strip()

    def remove(self) -> None:
        shutil.rmtree(self.path)


def freeze(targets: list[str]) -> Frozen:
    """Builds the tests that these options of cargo select, and copies them with the agent and its modules."""
    commit = output("git", "describe", "--always", "--dirty=+edits", "--exclude=*")
    # The whole workspace: one package alone has other features, and its dependencies would be compiled again.
    listing = ["cargo", "nextest", "list", "--workspace", "--list-type=binaries-only", "--message-format=json"]
    binaries = output(*listing, *targets)
    path = new_path()
    (path / "debug").mkdir(parents=True)
    frozen = Frozen(path)
    for binary in json.loads(binaries)["rust-binaries"].values():
        copy = path / pathlib.Path(binary["binary-path"]).resolve().relative_to(TARGET.resolve())
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(binary["binary-path"], copy)
    for program in (TARGET / "debug").glob("pgaa-*"):
        shutil.copy2(program, path / "debug")
    if os.environ.get("PGAA_TEST_OPTIMISED"):
        shutil.copy2(build_optimised_agent(), path / "debug")
    (path / "commit").write_text(commit)
    (path / "binaries.json").write_text(binaries)
    (path / "cargo.json").write_text(output("cargo", "metadata", "--format-version=1", "--no-deps"))
    return frozen


def build_optimised_agent() -> pathlib.Path:
    """It needs minutes to build, and far less processor time in scenarios. Its own arithmetic is still checked."""
    checks = ["overflow-checks=true", 'package."*".overflow-checks=false']
    command = ["cargo", "build", "--profile=tuning", "--package=pgaa-agent", "--features=pgaa-base/failpoints"]
    command += [f"--config=profile.tuning.{setting}" for setting in checks]
    subprocess.run(command, cwd=ROOT, env={**os.environ, "PGAA_EMBED_MODULES": ""}, check=True)
    return TARGET / "tuning/pgaa-agent"


def reuse(saved: pathlib.Path) -> Frozen:
    """A new run with the programs that `.ci/tests save` has put there."""
    path = new_path()
    shutil.copytree(saved, path, ignore=shutil.ignore_patterns("lock"))
    return Frozen(path)


def new_path() -> pathlib.Path:
    for old in idle_runs()[:-RUNS_KEPT]:
        old.remove()
    return RUNS / str(time.time_ns())


def idle_runs() -> list[Frozen]:
    """Oldest first."""
    runs = []
    for path in sorted(RUNS.glob("*")):
        try:
            runs.append(Frozen(path))
        except (BlockingIOError, FileNotFoundError):
            continue
    return runs


def last_unfinished() -> Frozen:
    runs = [run for run in idle_runs() if (run.path / "plan.json").exists()]
    if not runs:
        sys.exit("No run has failed or was interrupted. Start one with `make test-all`.")
    return runs[-1]
