"""Packages are installed below `target`, once for each state of their manifest."""

import os
import shutil
import subprocess
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))


def install(folder, manifest, command, is_exclusive=False):
    """Runs the command unless it was done for this very manifest.

    A folder as the manifest stands for the files directly in it.
    With `is_exclusive` the folder is emptied first, so that a class path never has two versions of a jar.
    """
    stamp = os.path.join(folder, "installed")
    files = sorted(Path(manifest).glob("[!.]*")) if os.path.isdir(manifest) else [Path(manifest)]
    wanted = "".join(it.read_text() for it in files if not it.is_dir())
    if os.path.exists(stamp):
        with open(stamp) as file:
            if file.read() == wanted:
                return
    print(f"  installing what {os.path.relpath(manifest, HERE)} names", flush=True)
    if is_exclusive:
        shutil.rmtree(folder, ignore_errors=True)
    os.makedirs(folder, exist_ok=True)
    subprocess.run(command, check=True, timeout=900)
    with open(stamp, "w") as file:
        file.write(wanted)
