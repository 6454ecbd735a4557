"""What the StatefulSet controller and the kubelet do in an update, under the Parallel policy.

This follows `updateStatefulSet` and `newVersionedStatefulSetPod` in Kubernetes' pkg/controller/statefulset,
without the feature gate MaxUnavailableStatefulSet. That is the default, except in 1.35.0 to 1.35.3, where no
pod is deleted while any is unavailable. OrderedReady waits likewise, but would never start a second voter.
"""

import subprocess
import time

from pods import Cluster


class Controller:
    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name = cluster, name
        self.current = self.wanted
        assert self.current["spec"]["podManagementPolicy"] == "Parallel"
        self.names = [f"{name}-{it}" for it in range(self.current["spec"]["replicas"])]
        # The templates of pods that exist, but whose containers do not start.
        self.broken: dict[str, dict] = {}
        # The hook of each terminating pod, and the end of its grace period.
        self.hooks: dict[str, tuple[subprocess.Popen, float]] = {}

    @property
    def wanted(self) -> dict:
        return self.cluster.objects["StatefulSet", self.name]

    def templates(self) -> dict[str, dict]:
        pods = self.cluster.pods
        return {it: pods[it].template for it in self.names if it in pods} | self.broken

    def break_pod(self, name: str) -> None:
        self.broken[name] = self.cluster.pods[name].template
        self.cluster.remove(name)

    def delete(self, name: str) -> None:
        if self.broken.pop(name, None) is None and name not in self.hooks:
            pod = self.cluster.pods[name]
            pod.is_terminating = True
            self.hooks[name] = pod.pre_stop(), time.monotonic() + pod.spec["terminationGracePeriodSeconds"]

    def stop_pods(self) -> bool:
        """The kubelet ignores a hook's exit code. Returns whether all deleted pods are gone."""
        for name, (hook, deadline) in list(self.hooks.items()):
            if hook.poll() is not None or time.monotonic() > deadline:
                self.cluster.pods[name].terminate()
                self.cluster.remove(name)
                del self.hooks[name]
        return not self.hooks

    def create_pods(self) -> None:
        strategy, templates = self.wanted["spec"]["updateStrategy"], self.templates()
        former = self.current["spec"]["template"]
        current_replicas = sum(it == former for name, it in templates.items() if name not in self.hooks)
        first_updated = strategy.get("rollingUpdate", {"partition": current_replicas})["partition"]
        for ordinal, name in enumerate(self.names):
            if name not in templates:
                self.cluster.create(name, owner=self.current if ordinal < first_updated else self.wanted)

    def sync(self) -> bool:
        """One pass. Returns whether the update is complete."""
        spec = self.wanted["spec"]
        assert spec["updateStrategy"]["type"] == "RollingUpdate"
        self.stop_pods()
        self.create_pods()
        partition = spec["updateStrategy"].get("rollingUpdate", {}).get("partition", 0)
        # Pods before the one whose turn it is are not looked at.
        for name in reversed(self.names[partition:]):
            if self.templates()[name] != spec["template"]:
                self.delete(name)
                return False
            if (
                name in self.hooks
                or name in self.broken
                or not self.cluster.pods[name].passes("readinessProbe")
            ):
                return False
        self.current = self.wanted
        return True
