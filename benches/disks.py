#!/usr/bin/env python3
"""What a second disk adds to a node's throughput, memory and preallocated space.

Each disk is a loop device that a control group limits to the same rate, so this needs root. The broker has
one core and the generator another. Each round produces 1 MiB batches to one disk, then to two.
"""

import argparse
import contextlib
import dataclasses
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from measuring import TARGET, Broker, Failed, progress, run_json, spread

LOAD = "--partitions 8 --batch-bytes 1000000 --connections 8 --warm-up-seconds 3"
IMAGE_BYTES = 4 << 30


@dataclasses.dataclass
class Run:
    megabytes_per_second: float
    resident_bytes: int
    # On all disks, before the first record.
    preallocated_bytes: int


@contextlib.contextmanager
def loop_disk(mount: Path) -> Iterator[Path]:
    image = mount.with_suffix(".img")
    with open(image, "wb") as file:
        os.posix_fallocate(file.fileno(), 0, IMAGE_BYTES)
    mount.mkdir()
    subprocess.run(["mkfs.ext4", "-q", "-E", "nodiscard,lazy_itable_init=0", image], check=True)
    attach = ["losetup", "--find", "--show", "--direct-io=on", str(image)]
    device = subprocess.check_output(attach, text=True).strip()
    with contextlib.ExitStack() as undo:
        undo.callback(subprocess.check_call, ["losetup", "--detach", device])
        subprocess.run(["mount", device, mount], check=True)
        undo.callback(subprocess.check_call, ["umount", str(mount)])
        yield mount


@contextlib.contextmanager
def limited_group(mounts: list[Path], bytes_per_second: int) -> Iterator[Path]:
    """A control group of version 1 or 2. Its processes must have ended when this does."""
    root = Path("/sys/fs/cgroup")
    is_version_1 = (root / "blkio" / "tasks").exists()
    group = (root / "blkio" if is_version_1 else root) / f"ringmain-disks-{os.getpid()}"
    group.mkdir()
    try:
        for mount in mounts:
            number = mount.stat().st_dev
            device = f"{os.major(number)}:{os.minor(number)}"
            if is_version_1:
                (group / "blkio.throttle.write_bps_device").write_text(f"{device} {bytes_per_second}")
            else:
                (group / "io.max").write_text(f"{device} wbps={bytes_per_second}")
        yield group
    finally:
        group.rmdir()


def measure(args: argparse.Namespace, mounts: list[Path], group: Path) -> Run:
    broker_core, generator_core = sorted(os.sched_getaffinity(0))[:2]
    with contextlib.ExitStack() as undo:
        homes = [Path(undo.enter_context(tempfile.TemporaryDirectory(dir=mount))) for mount in mounts]
        dirs = ",".join(str(home / "data") for home in homes)
        settings = {"log.dirs": f'"{dirs}"', "ringmain.commit.log.bytes": 64 << 20}
        broker = Broker(args.binary, homes[0] / "data", str(broker_core), settings)
        undo.callback(broker.stop)
        (group / "cgroup.procs").write_text(str(broker.pid))
        preallocated = sum(file.stat().st_blocks * 512 for home in homes for file in home.rglob("*"))
        words = f"bench produce {LOAD} --seconds {args.seconds} --bootstrap {broker.address} --json"
        command = ["taskset", "-c", str(generator_core), str(args.binary), *words.split()]
        result = run_json(command, "the load")["result"]
        return Run(result["megabytes_per_second"], broker.resident_bytes(), preallocated)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=TARGET / "release" / "ringmain")
    parser.add_argument("--directory", type=Path, default=TARGET, help="for the disks' images, 8 GiB")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=8, help="of each measurement")
    parser.add_argument("--rate", type=int, default=60, help="of each disk, in MB/s")
    args = parser.parse_args()
    if os.geteuid() != 0 or len(os.sched_getaffinity(0)) < 2:
        raise Failed("it needs root and two cores")
    runs: dict[int, list[Run]] = {1: [], 2: []}
    with contextlib.ExitStack() as undo:
        home = Path(undo.enter_context(tempfile.TemporaryDirectory(dir=args.directory, prefix="disks-")))
        mounts = [undo.enter_context(loop_disk(home / name)) for name in "ab"]
        group = undo.enter_context(limited_group(mounts, args.rate * 1_000_000))
        for number in range(1, args.rounds + 1):
            for count, results in runs.items():
                results.append(measure(args, mounts[:count], group))
                progress(f"round {number}, disks {count}: {results[-1].megabytes_per_second:.0f} MB/s")
    print("| Disks | MB/s | Resident, MB | Preallocated, MB |\n|---|---|---|---|")
    for count, results in runs.items():
        cells = [
            str(count),
            spread([run.megabytes_per_second for run in results], 0),
            spread([run.resident_bytes / 1e6 for run in results], 0),
            spread([run.preallocated_bytes / 1e6 for run in results], 0),
        ]
        print(f"| {' | '.join(cells)} |")
    pairs = zip(runs[1], runs[2], strict=True)
    ratios = [two.megabytes_per_second / one.megabytes_per_second for one, two in pairs]
    print(f"\nTwo disks over one: {spread(ratios, 2)}")


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"disks.py: {error}")
