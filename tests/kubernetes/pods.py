"""What the kubelet, DNS and kube-proxy would do with the rendered objects, on one machine.

A pod is a runc container with the rendered command, environment, mounts, user, limits and seccomp profile,
in a network namespace of its own. The machine's /usr stands in for the image. The caller must be in private
network and mount namespaces: this module adds a bridge and replaces /etc/hosts.
"""

import errno
import http.client
import itertools
import json
import os
import shutil
import subprocess
import threading
import time
from pathlib import Path

from chart import NAMESPACE, selects

SUBNET = "10.244.0"
HOST_IP = f"{SUBNET}.254"
DOMAIN = f"{NAMESPACE}.svc.cluster.local"
# Names lead to former addresses for this long, as from a resolver's cache.
DNS_DELAY_SECONDS = 4
# The file keeps this size, so that no reader finds it empty.
HOSTS_BYTES = 4096
UNITS = {"m": 0.001, "Mi": 2**20, "Gi": 2**30}
# The part of a runtime's default profile that matters to a node.
RUNTIME_DEFAULT = {
    "defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [
        {
            "names": ["io_uring_setup", "io_uring_enter", "io_uring_register", "mbind", "set_mempolicy"],
            "action": "SCMP_ACT_ERRNO",
            "errnoRet": errno.EPERM,
        }
    ],
}


def run(*command: str | Path, stdin: str | None = None) -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=180)
    assert done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def quantity(value: str | int) -> float:
    number = str(value).rstrip("mMGi")
    return float(number) * UNITS.get(str(value).removeprefix(number), 1)


def project(files: dict[str, str], directory: Path, group: int, mode: int) -> None:
    """Writes a config map or a secret as the kubelet does: all files change at once."""
    version = directory / f"..{time.monotonic_ns()}"
    version.mkdir(parents=True)
    for name, text in files.items():
        (version / name).write_text(text)
        os.chown(version / name, 0, group)
        (version / name).chmod(mode)
        if not (directory / name).is_symlink():
            (directory / name).symlink_to(f"..data/{name}")
    (directory / "..new").symlink_to(version.name)
    (directory / "..new").replace(directory / "..data")


class Pod:
    def __init__(self, cluster: "Cluster", name: str, owner: dict) -> None:
        self.cluster, self.name, self.owner = cluster, name, owner
        self.template = owner["spec"]["template"]
        self.spec = self.template["spec"]
        (self.container,) = self.spec["containers"]
        self.security = self.spec.get("securityContext", {}) | self.container["securityContext"]
        self.labels = self.template["metadata"]["labels"] | {"statefulset.kubernetes.io/pod-name": name}
        self.id = f"ringmain-{os.getpid()}-{next(cluster.serial)}"
        self.bundle = cluster.home / self.id
        self.log = cluster.home / f"{name}.log"
        self.runc = ["runc", "--root", str(cluster.home / "runc")]
        self.link = self.id.rpartition("-")[2]
        self.is_terminating = False

    def start(self, ip: str) -> None:
        self.ip = ip
        self.bundle.mkdir()
        network = self.bundle / "network"
        network.touch()
        run("unshare", f"--net={network}", "true")
        run("ip", "link", "add", f"pod{self.link}", "type", "veth", "peer", "name", "eth0", "netns", network)
        run("ip", "link", "set", f"pod{self.link}", "master", "pods", "up")
        script = f"link set lo up\naddress add {ip}/24 dev eth0\nlink set eth0 up\n"
        # The kernel then announces the address, which another pod may have had.
        run("nsenter", f"--net={network}", "sh", "-c", "echo 1 >/proc/sys/net/ipv4/conf/eth0/arp_notify")
        run("nsenter", f"--net={network}", "ip", "-batch", "-", stdin=script)
        (self.bundle / "config.json").write_text(json.dumps(self.runtime_config(network)))
        with self.log.open("a") as log:
            log.write(f"---- starts at {ip}\n")
            log.flush()
            command = [*self.runc, "run", "--bundle", self.bundle, self.id]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def environment(self) -> list[str]:
        fields = {"metadata.name": self.name, "status.podIP": self.ip, "status.hostIP": HOST_IP}
        fields |= {f"metadata.labels['{key}']": value for key, value in self.labels.items()}
        variables = ["PATH=/opt/bin:/usr/bin:/bin"]
        for it in self.container["env"]:
            if "value" in it:
                value = it["value"]
            else:
                path = it["valueFrom"]["fieldRef"]["fieldPath"]
                value = fields.get(path, "") if path.startswith("metadata.labels[") else fields[path]
            variables.append(f"{it['name']}={value}")
        return variables

    def project_volumes(self) -> None:
        for volume in self.spec["volumes"]:
            directory, group = self.bundle / volume["name"], self.security.get("fsGroup", 0)
            if source := volume.get("configMap"):
                project(self.cluster.objects["ConfigMap", source["name"]]["data"], directory, group, 0o644)
            elif source := volume.get("secret"):
                secret = self.cluster.secrets[source["secretName"]]
                files = {it["path"]: secret[it["key"]] for it in source["items"]}
                project(files, directory, group, source["defaultMode"])

    def mount(self, mount: dict) -> dict:
        volume = next((it for it in self.spec["volumes"] if it["name"] == mount["name"]), None)
        source = self.bundle / mount["name"]
        if volume is None:
            assert mount["name"] in [
                it["metadata"]["name"] for it in self.owner["spec"]["volumeClaimTemplates"]
            ]
            source = self.cluster.claim(self.name, mount["name"])
            (source / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
            os.chown(source, 0, self.security["fsGroup"])
            source.chmod(0o2775)
        elif "hostPath" in volume:
            source = self.cluster.home / volume["hostPath"]["path"].lstrip("/")
            source.mkdir(parents=True, exist_ok=True)
        elif "emptyDir" in volume:
            return {"destination": mount["mountPath"], "type": "tmpfs", "source": "tmpfs"}
        return bind(source, mount["mountPath"], mount.get("readOnly", False))

    def runtime_config(self, network: Path) -> dict:
        root = self.bundle / "root"
        root.mkdir()
        for name in ("bin", "lib", "lib64"):
            (root / name).symlink_to(f"usr/{name}")
        self.project_volumes()
        limits = self.container["resources"]["limits"]
        linux = {
            "namespaces": [{"type": it} for it in ("pid", "ipc", "uts", "mount")]
            + [{"type": "network", "path": str(network)}],
            "resources": {"memory": {"limit": int(quantity(limits["memory"]))}},
        }
        if "cpu" in limits:
            linux["resources"]["cpu"] = {"quota": int(quantity(limits["cpu"]) * 100_000), "period": 100_000}
        if profile := self.security["seccompProfile"].get("localhostProfile"):
            linux["seccomp"] = json.loads((self.cluster.profiles / profile).read_text())
        elif self.security["seccompProfile"]["type"] == "RuntimeDefault":
            linux["seccomp"] = RUNTIME_DEFAULT
        assert self.security["capabilities"] == {"drop": ["ALL"]}
        return {
            "ociVersion": "1.0.2",
            "hostname": self.name,
            "root": {"path": "root", "readonly": self.security["readOnlyRootFilesystem"]},
            "process": {
                "args": self.container["command"],
                "env": self.environment(),
                "cwd": "/",
                "user": {"uid": self.security["runAsUser"], "gid": self.security["runAsGroup"]},
                "capabilities": {},
                "noNewPrivileges": not self.security["allowPrivilegeEscalation"],
            },
            "mounts": [
                {"destination": "/proc", "type": "proc", "source": "proc"},
                {"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["mode=755"]},
                {"destination": "/sys", "type": "sysfs", "source": "sysfs", "options": ["ro"]},
                {"destination": "/sys/fs/cgroup", "type": "cgroup", "source": "cgroup", "options": ["ro"]},
                bind(self.cluster.binary, "/opt/bin/ringmain"),
                *(bind(Path(it), it) for it in ("/usr", "/etc/hosts", "/etc/nsswitch.conf")),
                *map(self.mount, self.container["volumeMounts"]),
            ],
            "linux": linux,
        }

    def port(self, name: str) -> int:
        return next(it["containerPort"] for it in self.container["ports"] if it["name"] == name)

    def get(self, port: str, path: str, timeout: float = 30, headers: dict | None = None) -> str | None:
        """The body, if the request succeeds."""
        connection = http.client.HTTPConnection(self.ip, self.port(port), timeout=timeout)
        try:
            connection.request("GET", path, headers=headers or {})
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def passes(self, probe: str) -> bool:
        for it in self.cluster.pods.values():
            assert it.process.poll() is None, f"{it.name} ended with code {it.process.returncode}"
        rule = self.container[probe]
        return self.get(rule["httpGet"]["port"], rule["httpGet"]["path"], rule["timeoutSeconds"]) is not None

    def execute(self, *command: str, stdin: str = "") -> str:
        return run(*self.runc, "exec", self.id, *command, stdin=stdin)

    def pre_stop(self, timeout: int | None = None) -> subprocess.Popen:
        """`timeout` overrides the rendered preStop.timeoutSeconds."""
        hook = self.container.get("lifecycle", {}).get("preStop", {"exec": {"command": ["true"]}})
        command = hook["exec"]["command"]
        if timeout is not None:
            shell, script, _, quorum_timeout = command
            command = [shell, script, str(timeout), quorum_timeout]
        return subprocess.Popen([*self.runc, "exec", self.id, *command], stdin=subprocess.DEVNULL)

    def signal(self, name: str) -> None:
        run(*self.runc, "kill", self.id, name)

    def terminate(self) -> None:
        self.signal("TERM")
        code = self.process.wait(self.spec["terminationGracePeriodSeconds"])
        assert code == 0, f"{self.name} stopped with code {code}"

    def remove(self) -> None:
        """The link goes first, so that peers get no reset, as when a machine fails."""
        subprocess.run(["ip", "link", "delete", f"pod{self.link}"], capture_output=True)
        subprocess.run([*self.runc, "delete", "--force", self.id], capture_output=True)
        if hasattr(self, "process"):
            self.process.wait(60)
        subprocess.run(["umount", self.bundle / "network"], capture_output=True)
        shutil.rmtree(self.bundle, ignore_errors=True)


def bind(source: Path, destination: str, is_read_only: bool = True) -> dict:
    options = ["bind", "ro" if is_read_only else "rw"]
    return {"destination": destination, "type": "bind", "source": str(source), "options": options}


class Cluster:
    def __init__(self, home: Path, binary: Path, objects: dict, secrets: dict[str, dict[str, str]]) -> None:
        self.home, self.binary, self.objects, self.secrets = home, binary, objects, secrets
        self.profiles = home / "var/lib/kubelet/seccomp"
        self.pods: dict[str, Pod] = {}
        self.serial = itertools.count()
        self.addresses = (f"{SUBNET}.{it}" for it in range(1, 254))
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "pods", "up", "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", f"{HOST_IP}/24", "dev", "pods")
        for name, text in (("hosts", "\n" * HOSTS_BYTES), ("nsswitch.conf", "hosts: files\n")):
            (home / name).write_text(text)
            run("mount", "--bind", home / name, f"/etc/{name}")
        self.is_closed = threading.Event()
        self.dns = threading.Thread(target=self.publish_names)
        self.dns.start()

    def of_kind(self, kind: str) -> dict[str, dict]:
        return {name: it for (its_kind, name), it in self.objects.items() if its_kind == kind}

    def claim(self, pod: str, volume: str = "data") -> Path:
        return self.home / f"{volume}-{pod}"

    def owners(self) -> dict[str, dict]:
        """The StatefulSet of each pod that should exist."""
        sets = self.of_kind("StatefulSet").items()
        return {f"{name}-{n}": it for name, it in sets for n in range(it["spec"]["replicas"])}

    def create(self, name: str, ip: str | None = None, owner: dict | None = None) -> Pod:
        """At an address that no pod has had, unless one is given."""
        pod = Pod(self, name, owner or self.owners().get(name) or self.objects["DaemonSet", name])
        try:
            pod.start(ip or next(self.addresses))
        except BaseException:
            pod.remove()
            raise
        self.pods[name] = pod
        self.forward_node_ports()
        return pod

    def remove(self, name: str) -> None:
        self.pods.pop(name).remove()

    def endpoints(self, service: dict) -> list[Pod]:
        return [it for it in list(self.pods.values()) if selects(service["spec"]["selector"], it.labels)]

    def names(self) -> str:
        """A service's name leads to its pods directly, without a virtual address."""
        lines = ["127.0.0.1 localhost", f"{HOST_IP} kubernetes.default.svc.cluster.local"]
        for name, service in self.of_kind("Service").items():
            for pod in self.endpoints(service):
                is_ready = pod.get("admin", pod.container["readinessProbe"]["httpGet"]["path"], 1) is not None
                if (is_ready and not pod.is_terminating) or service["spec"].get("publishNotReadyAddresses"):
                    lines.append(f"{pod.ip} {name}.{DOMAIN}")
                    if (
                        service["spec"].get("clusterIP") == "None"
                        and pod.owner["spec"]["serviceName"] == name
                    ):
                        lines.append(f"{pod.ip} {pod.name}.{name}.{DOMAIN}")
        return "\n".join(lines).ljust(HOSTS_BYTES, "\n")

    def publish_names(self) -> None:
        with (self.home / "hosts").open("r+b") as hosts:
            while True:
                text = self.names()
                if self.is_closed.wait(DNS_DELAY_SECONDS / 2):
                    return
                os.pwrite(hosts.fileno(), text.encode(), 0)

    def forward_node_ports(self) -> None:
        rules = [
            f"ip daddr {HOST_IP} tcp dport {it['nodePort']} dnat to {pod.ip}:{pod.port(it['targetPort'])};"
            for service in self.of_kind("Service").values()
            for it in service["spec"]["ports"]
            if "nodePort" in it
            for pod in self.endpoints(service)
        ]
        chain = f"chain output {{ type nat hook output priority -100; {' '.join(rules)} }}"
        run(
            "nft", "-f", "-", stdin=f"table ip ports\ndelete table ip ports\ntable ip ports {{\n{chain}\n}}\n"
        )

    def close(self) -> None:
        self.is_closed.set()
        self.dns.join()
        for name in list(self.pods):
            self.remove(name)
        run("ip", "link", "delete", "pods")
        run("umount", "/etc/hosts", "/etc/nsswitch.conf")
