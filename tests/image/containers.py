"""What a container engine would do with the Containerfile, by overlayfs and runc.

The caller must be in a private mount namespace, and for containers also in a private network namespace.
"""

import itertools
import json
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[2]
CACHE = SOURCE / os.environ.get("CARGO_TARGET_DIR", "target") / "image"
SUBNET = "10.245.0"


def run(*command, stdin="", timeout=90):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout)
    assert done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def overlay(home, *layers):
    for name in ("upper", "work", "root"):
        (home / name).mkdir(parents=True)
    options = f"lowerdir={':'.join(map(str, layers))},upperdir={home}/upper,workdir={home}/work"
    run("mount", "-t", "overlay", "-o", options, "overlay", home / "root")
    return home / "root"


def build(home, binary):
    """Executes the final stage, with `binary` for the first stage's. Returns the image's configuration."""
    stage = (SOURCE / "packaging/Containerfile").read_text().rpartition("\nFROM debian:")[2]
    tag, *lines = stage.replace("\\\n", "").splitlines()
    base = CACHE / tag.removesuffix("-slim")
    if not base.exists():
        run("unshare", "--mount", "debootstrap", "--variant=minbase", base.name, home / "base", timeout=1200)
        (home / "base").rename(base)
    root = overlay(home / "image", base)
    for name in ("hosts", "resolv.conf"):
        shutil.copy(f"/etc/{name}", root / "etc")
    built = {"/usr/local/bin/ringmain": binary, "/source/third-party-licences.txt": SOURCE / "README.md"}
    context = (SOURCE / "packaging/Containerfile.dockerignore").read_text().splitlines()
    env = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
    image = {"layers": [str(home / "image/upper"), str(base)], "ENV": env}
    for line in (it for it in lines if it and not it.startswith("#")):
        word, rest = line.split(" ", 1)
        if word == "RUN":
            user, variables = image.get("USER", "0:0"), map("=".join, env.items())
            run("env", "-i", *variables, "chroot", f"--userspec={user}", root, "sh", "-c", rest, timeout=600)
        elif word == "COPY":
            *flags, source, to = rest.split()
            assert flags or {f"!{source}", f"!{Path(source).parent}"} & {*context}, f"{source} is ignored"
            for file in [Path(source)] if flags else SOURCE.glob(source):
                path = root / to[1:] / (file.name if to.endswith("/") else "")
                path.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(built[source] if flags else file, path)
        elif word == "ENV":
            env.update([rest.split("=", 1)])
        else:
            assert word in {"USER", "VOLUME", "EXPOSE", "ENTRYPOINT", "CMD"} - {*image}, line
            image[word] = json.loads(rest) if rest.startswith("[") else rest
    run("umount", root)
    return image


class Engine:
    def __init__(self, home, image, backend):
        self.home, self.image, self.backend = home, image, backend
        self.serial, self.hosts = itertools.count(1), home / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.seccomp = json.loads((SOURCE / "packaging/seccomp.json").read_text())
        if backend == "epoll":
            # Ordinary calls only, and EPERM for io_uring, as under Docker's default profile.
            (rule,) = (it for it in self.seccomp["syscalls"] if "io_uring_setup" in it["names"])
            rule.update(action="SCMP_ACT_ERRNO", errnoRet=1)
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "engine", "up", "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", f"{SUBNET}.254/24", "dev", "engine")
        self.volumes = itertools.count()

    def volume(self):
        """A named volume: its first container fills it from the image. For a bind mount, create the path."""
        return self.home / f"volume-{next(self.volumes)}"


class Container:
    """Runs inside a `with` block. `image` replaces instructions of the image, such as USER."""

    def __init__(self, engine, *command, env=(), mounts=(), ports=(), name="", read_only=False, **image):
        self.engine, self.image, self.number = engine, engine.image | image, next(engine.serial)
        self.id = f"ringmain-{os.getpid()}-{self.number}"
        self.bundle, self.ip = engine.home / self.id, f"{SUBNET}.{self.number}"
        self.runc = ["runc", "--root", engine.home / "runc"]
        self.enter = ["nsenter", f"--net={self.bundle}/network"]
        self.root, self.ports = overlay(self.bundle, *self.image["layers"]), dict(ports)
        anonymous = engine.home / f"{self.number:064x}"
        self.mounts = {self.image["VOLUME"]: anonymous, "/etc/hosts": engine.hosts} | dict(mounts)
        for path, volume in self.mounts.items():
            if not volume.exists():
                run("cp", "-a", self.root / path[1:], volume)
        name = name or self.id
        with engine.hosts.open("a") as hosts:
            hosts.write(f"{self.ip} {name}\n")
        uid, gid = map(int, self.image["USER"].split(":"))
        variables = self.image["ENV"] | {"HOSTNAME": name} | dict(env)
        config = {
            "ociVersion": "1.0.2",
            "hostname": name,
            "root": {"path": "root", "readonly": read_only},
            "process": {
                "args": [*self.image["ENTRYPOINT"], *(command or self.image["CMD"])],
                "env": [f"{key}={value}" for key, value in variables.items()],
                "cwd": "/",
                "user": {"uid": uid, "gid": gid},
                "capabilities": {},
                "noNewPrivileges": True,
            },
            "mounts": [
                {"destination": "/proc", "type": "proc", "source": "proc"},
                {"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["mode=755"]},
                {"destination": "/sys", "type": "sysfs", "source": "sysfs", "options": ["ro"]},
                {"destination": "/sys/fs/cgroup", "type": "cgroup", "source": "cgroup", "options": ["ro"]},
                *(
                    {"destination": path, "type": "bind", "source": str(volume), "options": ["bind"]}
                    for path, volume in sorted(self.mounts.items())
                ),
            ],
            "linux": {
                "namespaces": [{"type": it} for it in ("pid", "ipc", "uts", "mount")]
                + [{"type": "network", "path": f"{self.bundle}/network"}],
                "seccomp": engine.seccomp,
            },
        }
        (self.bundle / "config.json").write_text(json.dumps(config))

    def __enter__(self):
        network, link = self.bundle / "network", f"veth{self.number}"
        network.touch()
        run("unshare", f"--net={network}", "true")
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", network)
        run("ip", "link", "set", link, "master", "engine", "up")
        script = f"link set lo up\naddress add {self.ip}/24 dev eth0\nlink set eth0 up\n"
        run(*self.enter, "ip", "-batch", "-", stdin=script)
        self.proxies = [
            subprocess.Popen(
                ["socat", f"TCP4-LISTEN:{outer},bind=127.0.0.1,fork,reuseaddr", f"TCP4:{self.ip}:{inner}"],
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
            for outer, inner in self.ports.items()
        ]
        with (self.bundle / "log").open("w") as log:
            command = [*self.runc, "run", "--bundle", self.bundle, self.id]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def __exit__(self, *_):
        for proxy in self.proxies:
            os.killpg(proxy.pid, signal.SIGKILL)
            proxy.wait()
        subprocess.run([*self.runc, "delete", "--force", self.id], capture_output=True)
        self.process.wait(60)
        run("umount", self.bundle / "network", self.root)

    def log(self):
        return (self.bundle / "log").read_text()

    def wait_until_ready(self):
        deadline = time.monotonic() + 120
        while "ringmain ready " not in self.log():
            assert self.process.poll() is None and time.monotonic() < deadline, self.log()
            time.sleep(0.1)

    def ends(self, code, saying=""):
        assert self.process.wait(120) == code and saying in self.log(), (self.process.returncode, self.log())

    def execute(self, *command):
        return run(*self.runc, "exec", self.id, *command)

    def stop(self):
        run(*self.runc, "kill", self.id, "TERM")
        self.ends(0)
