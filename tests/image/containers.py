"""A Docker daemon of the test's own, the image, and its containers.

The caller must be in a private mount namespace, and for the daemon also in a private network namespace.
"""

import hashlib
import itertools
import json
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[2]
CACHE = SOURCE / os.environ.get("CARGO_TARGET_DIR", "target") / "image"
IMAGE = "ringmain:0.6.0"
CONTAINERFILE = (SOURCE / "packaging/Containerfile").read_text()
FINAL_STAGE = CONTAINERFILE[CONTAINERFILE.rindex("FROM debian:") :]
BASE = FINAL_STAGE.split()[1]


def run(*command, stdin="", timeout=180):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout)
    assert done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def docker(*words, **more):
    return run("docker", *words, **more)


def wait_for(condition, failure):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, failure()
        time.sleep(0.1)


def base_archive():
    """Stands in for the base image. It has the final stage's packages, as the daemon has no network."""
    suite = BASE.removeprefix("debian:").removesuffix("-slim")
    packages = ",".join(re.search(r"--no-install-recommends ([\w .+-]+)", FINAL_STAGE)[1].split())
    archive = CACHE / f"{suite}-{hashlib.sha256(packages.encode()).hexdigest()[:8]}.tar"
    if not archive.exists():
        root = CACHE / "base"
        shutil.rmtree(root, ignore_errors=True)
        options = ("--variant=minbase", f"--include={packages}")
        run("unshare", "--mount", "debootstrap", *options, suite, root, timeout=1200)
        (root / "etc/apt/sources.list").write_text("")
        run(
            "tar", "-C", root, "--exclude=*.deb", "--exclude=./var/lib/apt/lists/*", "-cf", f"{root}.tar", "."
        )
        Path(f"{root}.tar").rename(archive)
        shutil.rmtree(root)
    return archive


class Engine:
    """Runs inside a `with` block, in which Docker's clients use it."""

    def __init__(self, home, backend):
        self.home, self.backend, self.serial = home, backend, itertools.count(1)
        self.volumes = home / "docker/volumes"

    def __enter__(self):
        # Hides the machine's own daemon.
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("ip", "link", "set", "lo", "up")
        for name in [it for it in os.environ if it.startswith("DOCKER_")]:
            del os.environ[name]
        os.environ.update(DOCKER_HOST="unix:///run/docker.sock", DOCKER_CONFIG=str(self.home / "client"))
        settings = {
            "data-root": str(self.home / "docker"),
            "deprecated-key-path": str(self.home / "key.json"),
            # Relative, so below this process's control group.
            "cgroup-parent": f"ringmain-{self.home.name}",
            "exec-opts": ["native.cgroupdriver=cgroupfs"],
            "dns": ["127.0.0.1"],
            "shutdown-timeout": 1,
        }
        (self.home / "daemon.json").write_text(json.dumps(settings))
        log = self.home / "daemon.log"
        with log.open("w") as output:
            command = ["dockerd", "--config-file", self.home / "daemon.json"]
            self.daemon = subprocess.Popen(command, stdout=output, stderr=output)
        try:
            wait_for(lambda: "API listen on" in log.read_text() or self.daemon.poll(), log.read_text)
            assert self.daemon.poll() is None, log.read_text()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.daemon.terminate()
        self.daemon.wait(120)
        name = f"ringmain-{self.home.name}"
        run("find", "/sys/fs/cgroup", "-depth", "-type", "d", "-path", f"*/{name}*", "-delete")

    def build(self, binary):
        """Builds the final stage, with `binary` for the first stage's."""
        docker("import", base_archive(), BASE)
        first = self.home / "first-stage"
        for source, to in (
            (binary, "usr/local/bin/ringmain"),
            (SOURCE / "README.md", "source/third-party-licences.txt"),
        ):
            (first / to).parent.mkdir(parents=True)
            shutil.copy(source, first / to)
        run("tar", "-C", first, "-cf", f"{first}.tar", ".")
        docker("import", f"{first}.tar", "first-stage")
        # The classic builder reads only this name of the ignore file, so the context is a copy.
        context = self.home / "context"
        for folder in ("packaging", "tuning"):
            shutil.copytree(SOURCE / folder, context / folder)
        shutil.copy(SOURCE / "packaging/Containerfile.dockerignore", context / ".dockerignore")
        (context / "Dockerfile").write_text(f"FROM first-stage AS build\n{FINAL_STAGE}")
        run(
            "env", "DOCKER_BUILDKIT=0", "docker", "build", "--network=none", "-t", IMAGE, context, timeout=600
        )
        docker("network", "create", "test")

    def volume(self):
        """A named volume, which its first container fills from the image."""
        return self.volumes / docker("volume", "create", f"volume-{next(self.serial)}").strip() / "_data"

    def directory(self):
        """The path for a bind mount."""
        return self.home / f"directory-{next(self.serial)}"


class Container:
    """Runs inside a `with` block. Each of `options` is one of `docker run`."""

    def __init__(self, engine, *command, env=(), mounts=(), ports=(), name="", seccomp=None, **options):
        self.engine, self.name = engine, name or f"container-{next(engine.serial)}"
        profile = (
            SOURCE / "packaging/seccomp.json"
            if engine.backend == "io_uring"
            else without_io_uring(engine.home)
        )
        options = {"name": self.name, "network": "test", "cap_drop": "ALL"} | options
        words = ["--security-opt=no-new-privileges", f"--security-opt=seccomp={seccomp or profile}"]
        words += [f"--env={key}={value}" for key, value in dict(env).items()]
        words += [f"--publish=127.0.0.1:{outer}:{inner}" for outer, inner in dict(ports).items()]
        words += [f"--{key.replace('_', '-')}={value}" for key, value in options.items()]
        for path, source in dict(mounts).items():
            words += [
                f"--volume={source.parent.name if source.is_relative_to(engine.volumes) else source}:{path}"
            ]
        docker("create", *words, IMAGE, *command)
        self.mounts = {it["Destination"]: Path(it["Source"]) for it in self.inspect()["Mounts"]}

    def __enter__(self):
        docker("start", self.name)
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(f"the log of {self.name}:\n{self.log()}")
        docker("rm", "--force", "--volumes", self.name)

    def inspect(self):
        return json.loads(docker("inspect", self.name))[0]

    def log(self):
        return log_of(self.name)

    def wait_until_ready(self):
        wait_for(lambda: "ringmain ready " in self.log() or not self.inspect()["State"]["Running"], self.log)
        assert "ringmain ready " in self.log()

    def wait_until_healthy(self):
        wait_for(
            lambda: self.inspect()["State"]["Health"]["Status"] == "healthy", lambda: self.inspect()["State"]
        )

    def ends(self, code, saying=""):
        found = int(docker("wait", self.name))
        assert found == code and saying in self.log(), (found, code, saying)

    def execute(self, *command):
        return docker("exec", self.name, *command)

    def stop(self):
        docker("kill", "--signal=TERM", self.name)
        self.ends(0)


def log_of(name):
    return run("sh", "-c", 'docker logs "$0" 2>&1', name)


def without_io_uring(home):
    """Newer engines' default profiles return EPERM for io_uring. That of Docker 20.10 allows it."""
    profile = json.loads((SOURCE / "packaging/seccomp.json").read_text())
    (rule,) = (it for it in profile["syscalls"] if "io_uring_setup" in it["names"])
    rule.update(action="SCMP_ACT_ERRNO", errnoRet=1)
    (home / "epoll.json").write_text(json.dumps(profile))
    return home / "epoll.json"
