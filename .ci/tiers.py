"""Finds the workspace's tests and their tiers. A test's tier is the reason of its `#[ignore]`."""

import json
import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
QUICK = "quick"
GATE = ("gate", "gate, alone", "gate, release", "gate, release, alone")
LONG = ("long", "long, alone")


@dataclass(frozen=True)
class Suite:
    name: str
    executable: Path
    package_dir: Path


@dataclass(frozen=True)
class Test:
    suite: Suite
    name: str
    tier: str

    def __str__(self) -> str:
        return f"{self.suite.name} {self.name}"


def output_of(*command: str | Path) -> str:
    ended = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    if ended.returncode != 0:
        sys.exit(f"failed: {' '.join(map(str, command[:4]))}")
    return ended.stdout


def build_suites(profile: str) -> list[Suite]:
    options = ["--no-run", "--quiet", f"--profile={profile}", "--message-format=json-render-diagnostics"]
    suites = []
    for message in map(json.loads, output_of("cargo", "test", *options).splitlines()):
        if message.get("executable") and message["profile"]["test"]:
            target, package_dir = message["target"], Path(message["manifest_path"]).parent
            suites.append(Suite(target["name"], Path(message["executable"]), package_dir))
    return suites


def list_tests(suite: Suite) -> list[Test]:
    declared = tomllib.loads((suite.package_dir / "Cargo.toml").read_text()).get("test", [])
    if any(it["name"] == suite.name and it.get("harness") is False for it in declared):
        return [Test(suite, "main", QUICK)]

    def names(*options: str) -> list[str]:
        return re.findall(r"^(\S+): test$", output_of(suite.executable, "--list", *options), re.MULTILINE)

    tiers = dict.fromkeys(names(), QUICK)
    if ignored := names("--ignored"):
        # Only a run prints the reasons.
        printed = output_of(suite.executable, "--exact", *ignored)
        reasons = dict(re.findall(r"^test (\S+) .*ignored, (.*)$", printed, re.MULTILINE))
        tiers |= {name: reasons.get(name, "") if reasons.get(name) != QUICK else "" for name in ignored}
    return [Test(suite, name, tier) for name, tier in tiers.items()]


def find_strays(suites: list[Suite], tests: list[Test]) -> list[str]:
    """Tests, and files with tests, that no tier runs."""
    script = (ROOT / ".ci/long").read_text()
    stages = re.findall(r"\.ci/tests long --stage ([\w-]+)", script)
    tiers = [QUICK, *GATE, *LONG, *(f"long: {it}" for it in sorted(set(stages)))]
    strays = [f"{it}: give its #[ignore] a reason out of {tiers[1:]}" for it in tests if it.tier not in tiers]

    compiled = {ROOT / f"tests/{it}.rs" for it in re.findall(r"--test (\w+)", script)}
    for suite in suites:
        sources = re.findall(r"^(.+\.rs):$", suite.executable.with_suffix(".d").read_text(), re.MULTILINE)
        compiled.update((ROOT / it).resolve() for it in sources)
    for file in output_of("git", "grep", "--untracked", "-lE", r"^\s*#\[(\w+::)?test\b", "*.rs").splitlines():
        if ROOT / file not in compiled:
            strays.append(f"{file}: `cargo test` does not compile it; declare its module or default member")
    return strays
