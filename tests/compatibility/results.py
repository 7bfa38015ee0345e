"""The outcomes of one part's tests, and the exclusions that apply to them."""

import re
from pathlib import Path

EXCLUSIONS = Path(__file__).parent / "exclusions"
OUTCOMES = ("passed", "failed", "excluded", "skipped")


class PartError(Exception):
    """A part could not run its tests, or its outcomes prove nothing."""


def read_exclusions(commit: str) -> list[tuple[str, str]]:
    """Returns a release's parts and patterns. README.md describes the format."""
    exclusions = []
    for path in (path for path in EXCLUSIONS.glob("*.txt") if commit in path.stem.split("+")):
        commits = selected = set(path.stem.split("+"))
        for paragraph in filter(None, path.read_text(encoding="utf-8").rstrip().split("\n\n")):
            if heading := re.fullmatch(r"\[(.+)\]", paragraph):
                selected = set(heading[1].split())
                if not selected <= commits:
                    raise ValueError(f"{path}: {paragraph} has a commit that is not in the file's name")
            elif not re.fullmatch(r"(\S.*\n)+( +\S+ .+\n)+", paragraph + "\n") or paragraph.startswith("["):
                raise ValueError(f"{path}: expected a heading, or a reason and indented lines of PART PATTERN:\n{paragraph}")
            elif commit in selected:
                exclusions += re.findall(r"^ +(\S+) (.+)$", paragraph, re.MULTILINE)
    return exclusions


def to_regex(pattern: str) -> str:
    # Not fnmatch, because pytest's names contain brackets.
    return ".*".join(map(re.escape, pattern.split("*")))


class Results:
    """A file named after its part, with a line for each outcome. Several processes may append to it."""

    def __init__(self, path: Path, commit: str) -> None:
        self.path = path
        self.commit = commit
        self._patterns = [pattern for part, pattern in read_exclusions(commit) if part == path.stem]
        self.excluded_regex = "|".join(map(to_regex, self._patterns))
        path.touch()
        self._passed = self.tests("passed")

    def start(self, resume: bool) -> None:
        self._passed = {test for test in self._passed if resume and not self._is_excluded(test)}
        self.path.write_text("".join(f"passed {test}\n" for test in self._passed), encoding="utf-8")

    def select(self, test: str) -> bool:
        """Returns whether the test has to run, and records it if it is excluded."""
        if self._is_excluded(test):
            self.record(test, "excluded")
            return False
        return test not in self._passed

    def record(self, test: str, outcome: str) -> None:
        with self.path.open("a", encoding="utf-8") as file:
            file.write(f"{'excluded' if self._is_excluded(test) else outcome} {test}\n")

    def tests(self, outcome: str) -> set[str]:
        lines = (line.split(" ", 1) for line in self.path.read_text(encoding="utf-8").splitlines())
        tests = {test for recorded, test in lines if recorded == outcome}
        # A test can pass and then fail in its teardown.
        return tests if outcome == "failed" else tests - self.tests("failed")

    def check(self) -> None:
        if not self.tests("passed") and not self.tests("failed"):
            raise PartError("no test ran")
        excluded = self.tests("excluded")
        if unused := [one for one in self._patterns if not any(re.fullmatch(to_regex(one), test) for test in excluded)]:
            raise PartError(f"these exclusions match no test: {unused}")

    def _is_excluded(self, test: str) -> bool:
        return bool(self._patterns and re.fullmatch(self.excluded_regex, test))
