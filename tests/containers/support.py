"""The manual's commands, and an application whose commits are checked."""

import contextlib
import itertools
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
DIRECTORY = pathlib.Path(os.environ["HOSTS_DIR"])
TABLE = "create table entry (id bigserial primary key, number bigint not null)"


def run(*command, check=True, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=900, check=False, **options)
    assert not check or done.returncode == 0, f"{command[-1]}\n{done.stdout}\n{done.stderr}"
    return done.stdout.strip()


def blocks(page, heading, language="console"):
    section = (ROOT / f"docs/{page}.md").read_text().split(f"# {heading}\n")[1].split("\n##")[0]
    return [re.sub(r"(?m)^\$ ", "", block) for block in re.findall(f"(?s)```{language}\n(.*?)```", section)]


def eventually(condition, seconds=240):
    deadline = time.monotonic() + seconds
    while True:
        try:
            result = condition()
            assert result, "the condition is still false"
            return result
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(2)


class Ledger:
    """The numbers that every node must have, and those whose commit has an unknown outcome."""

    def __init__(self):
        self.committed, self.unknown = set(), set()
        self.firsts = itertools.count(0, 1_000_000)

    @contextlib.contextmanager
    def writing(self, label, launcher, conninfo):
        """Writes succeed before and after the block. Prints the longest pause between two commits."""
        with tempfile.NamedTemporaryFile() as log:

            def events(kind):
                # The writer may be in the middle of the last line.
                lines = pathlib.Path(log.name).read_text().split("\n")[:-1]
                return [line.split(maxsplit=3)[1:] for line in lines if line.startswith(kind)]

            def writes_since(moment):
                assert any(float(at) > moment for _, at in events("committed")), events("failed")[-3:]
                return True

            command = [*launcher, sys.executable, HERE / "writer.py", conninfo, str(next(self.firsts))]
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log) as writer:
                try:
                    eventually(lambda: writes_since(0), 90)
                    yield
                    ended = time.time()
                    eventually(lambda: writes_since(ended), 90)
                except BaseException:
                    writer.kill()
                    raise
            commits, failures = events("committed"), events("failed")
        self.committed |= {number for number, _ in commits}
        self.unknown |= {failure[0] for failure in failures}
        pause, at = max((float(b[1]) - float(a[1]), float(a[1])) for a, b in itertools.pairwise(commits))
        when = time.strftime("%T", time.gmtime(at))
        print(f"\n{label}: {len(commits)} commits, {len(failures)} errors, longest pause {pause:.2f} s at {when}")

    def check(self, sql, nodes):
        def are_right():
            found = [sql(node, "select number from entry order by 1").split() for node in nodes]
            for numbers in map(set, found):
                assert not self.committed - numbers, f"missing: {sorted(self.committed - numbers)[:10]}"
                assert numbers <= self.committed | self.unknown
            return all(it == found[0] and len(it) == len(set(it)) for it in found)

        eventually(are_right, 90)
