"""Named checks, each printed with its outcome and time."""

import time
import traceback
from collections.abc import Callable


class Checks:
    def __init__(self, everything: bool):
        self.everything = everything
        self.results: list[bool] = []

    def check(self, name: str, function: Callable[..., object], *arguments: object) -> bool:
        started, failure = time.monotonic(), ""
        try:
            function(*arguments)
        except Exception:
            failure = f"\n{traceback.format_exc()}"
        self.results.append(not failure)
        outcome = "FAILED" if failure else "ok"
        print(f"  {name}: {outcome} ({time.monotonic() - started:.1f} s){failure}\n", end="", flush=True)
        return not failure
