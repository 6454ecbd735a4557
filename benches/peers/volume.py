"""A model of a cloud volume: ext4 on a loop device that the kernel limits in bytes and operations."""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from measuring import Failed

BLKIO = Path("/sys/fs/cgroup/blkio")
SIZE_BYTES = 32 << 30
# Nothing is left for the kernel to initialise during a run.
MKFS = ("mkfs.ext4", "-q", "-N", "100000", "-E", "lazy_itable_init=0,lazy_journal_init=0,nodiscard")
# With no more dirty pages than this, a short run without fsync shows its sustained rate.
DIRTY_SECONDS = 2
UNMOUNT_SECONDS_MAX = 10


@dataclass(frozen=True)
class Volume:
    directory: Path
    # The device's folder in sysfs.
    block: Path

    @contextlib.contextmanager
    def limited(self, bytes_per_second: int, operations_per_second: int) -> Iterator[None]:
        """Reads and writes each have these limits, which the kernel grants in slices of 100 ms."""
        number = (self.block / "dev").read_text(encoding="ascii").strip()
        with contextlib.ExitStack() as stack:

            def change(path: Path, value: str, afterwards: str) -> None:
                stack.callback(path.write_text, afterwards)
                path.write_text(value)

            for unit, limit in (("bps", bytes_per_second), ("iops", operations_per_second)):
                for way in ("read", "write"):
                    change(BLKIO / f"blkio.throttle.{way}_{unit}_device", f"{number} {limit}", f"{number} 0")
            change(self.block / "bdi/strict_limit", "1", "0")
            # The kernel stores `max_bytes` as this ratio.
            stack.callback((self.block / "bdi/max_ratio").write_text, "100")
            (self.block / "bdi/max_bytes").write_text(str(DIRTY_SECONDS * bytes_per_second))
            yield


def check_host() -> None:
    if os.geteuid() != 0:
        raise Failed("a volume needs root, to mount and limit a loop device")
    # A limit of cgroup v1 holds for one group alone, and the kernel's writeback belongs to the root group.
    groups = Path("/proc/self/cgroup").read_text(encoding="utf-8")
    if not (BLKIO / "blkio.throttle.write_bps_device").exists() or ":blkio:/\n" not in groups:
        raise Failed(
            f"a volume needs the blkio controller of cgroup v1 at {BLKIO}, and this process in its root "
            f"group (echo $$ >{BLKIO}/cgroup.procs); io.max of cgroup v2 is not supported"
        )
    if not any(Path("/sys/class/bdi").glob("*/strict_limit")):
        raise Failed("a volume needs Linux 6.2 or later, to limit its dirty pages")


@contextlib.contextmanager
def mounted(parent: Path) -> Iterator[Volume]:
    """A new volume without limits, in a sparse file below `parent`."""
    with contextlib.ExitStack() as stack:
        # Freeing the file may pause the disk, which is not to fall into the next run.
        stack.callback(os.sync)
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=parent)))
        image, directory = home / "image", home / "volume"
        directory.mkdir()
        image.touch()
        os.truncate(image, SIZE_BYTES)
        stack.callback(detach, image)
        device = Path(call("losetup", "--direct-io=on", "--show", "--find", image))
        block = Path("/sys/block", device.name)
        # A cloud volume has no volatile cache. The setting would outlast the file.
        cache = block / "queue/write_cache"
        stack.callback(cache.write_text, cache.read_text(encoding="ascii").strip())
        cache.write_text("write through")
        call(*MKFS, device)
        stack.callback(unmount, directory)
        call("mount", device, directory)
        yield Volume(directory, block)


def unmount(directory: Path) -> None:
    """The io_uring of a killed broker holds its files for a moment."""
    deadline = time.monotonic() + UNMOUNT_SECONDS_MAX
    try:
        while directory.is_mount() and time.monotonic() < deadline:
            with contextlib.suppress(Failed):
                call("umount", directory)
            time.sleep(0.1)
    finally:
        if directory.is_mount():
            call("umount", "--lazy", directory)


def detach(image: Path) -> None:
    for device in call("losetup", "--list", "--noheadings", "--output=NAME", "--associated", image).split():
        call("losetup", "--detach", device)


def call(*command: str | Path) -> str:
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise Failed(f"{command[0]} is missing; install it (on Debian: mount, e2fsprogs)") from error
    if done.returncode != 0:
        raise Failed(f"{command[0]} failed: {done.stderr.strip()}")
    return done.stdout.strip()
