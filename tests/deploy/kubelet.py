"""Stands in for the kubelets, the volume provisioner and cluster DNS: runs the scheduled pods and reports on them.

It knows only the pod fields that the chart uses. Every pod gets a new address, and every claim a new directory.
"""

import base64
import os
import re
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

from control_plane import CORE, NAMESPACE, ControlPlane, Json
from sandbox import Image, terminate

DOMAIN = f"{NAMESPACE}.svc.cluster.local"
PERIOD_SECONDS = 0.25
RESTART_SECONDS = 2
# An image with this tag cannot be pulled.
MISSING_TAG = "missing"


class Pod:
    """Runs the init containers and then the only container."""

    def __init__(self, api: ControlPlane, image: Image, directory: Path, pod: Json) -> None:
        self.api, self.image, self.directory = api, image, directory
        self.metadata, self.spec = pod["metadata"], pod["spec"]
        self.name = self.metadata["name"]
        self.address = image.network.add_host()
        self.containers = [*self.spec.get("initContainers", []), *self.spec["containers"]]
        self.process: subprocess.Popen[bytes] | None = None
        self.phase, self.ready, self.failures, self.restarts = "Running", False, 0, 0
        self.next_start = self.next_probe = 0.0
        self.deleted_at: float | None = None
        self.terminated = False
        self.reported: tuple[str, bool] | None = None

    def secret(self, name: str) -> dict[str, str]:
        data = (self.api.call("GET", f"{CORE}/secrets/{name}") or {})["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def environment(self, container: Json) -> dict[str, str]:
        variables: dict[str, str] = {}
        for variable in container["env"]:
            match variable.get("valueFrom"):
                case None:
                    value = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], variable.get("value", ""))
                case {"fieldRef": {"fieldPath": "metadata.name"}}:
                    value = self.name
                case {"fieldRef": {"fieldPath": path}}:
                    value = self.metadata["labels"].get(path.removeprefix("metadata.labels['").removesuffix("']"), "")
                case {"configMapKeyRef": {"name": name, "key": key}}:
                    value = (self.api.call("GET", f"{CORE}/configmaps/{name}") or {})["data"][key]
                case {"secretKeyRef": {"name": name, "key": key} as reference}:
                    if reference.get("optional") and key not in self.secret(name):
                        continue
                    value = self.secret(name)[key]
                case source:
                    raise NotImplementedError(source)
            variables[variable["name"]] = value
        return variables

    def volume(self, name: str) -> Path:
        """A directory that belongs to root and to the pod's fsGroup."""
        volume = next(volume for volume in self.spec["volumes"] if volume["name"] == name)
        owner = self.metadata["uid"]
        if claim := volume.get("persistentVolumeClaim"):
            owner = (self.api.call("GET", f"{CORE}/persistentvolumeclaims/{claim['claimName']}") or {})["metadata"][
                "uid"
            ]
        path = self.directory / "volumes" / f"{owner}-{name}"
        if not path.exists():
            path.mkdir(parents=True)
            os.chown(path, 0, self.spec["securityContext"]["fsGroup"])
            path.chmod(0o2775)
            if secret := volume.get("secret"):
                for key, value in self.secret(secret["secretName"]).items():
                    (path / key).write_text(value)
                    (path / key).chmod(secret["defaultMode"])
        return path

    def start(self, arguments: list[str], log: Path) -> subprocess.Popen[bytes]:
        """Runs the image with the current container's environment and volumes."""
        container, security = self.containers[0], self.spec["securityContext"]
        mounts = {mount["mountPath"]: self.volume(mount["name"]) for mount in container["volumeMounts"]}
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        return self.image.start(arguments, self.environment(container), mounts, self.address, log, user)

    def passes(self, probe: Json) -> bool:
        request = probe["httpGet"]
        port = next(port["containerPort"] for port in self.containers[0]["ports"] if port["name"] == request["port"])
        try:
            with urllib.request.urlopen(
                f"http://{self.address}:{port}{request['path']}", timeout=probe["timeoutSeconds"]
            ):
                return True
        except OSError:
            return False

    def step(self) -> None:
        now = time.monotonic()
        if self.process is None:
            if self.containers[0]["image"].endswith(f":{MISSING_TAG}"):
                self.phase = "Pending"
            elif self.phase == "Running" and now >= self.next_start:
                self.process = self.start(self.containers[0]["args"], self.directory / f"{self.name}.log")
        elif (status := self.process.poll()) is not None:
            self.process, self.ready = None, False
            self.exited(status)
        elif (probe := self.containers[0].get("readinessProbe")) and now >= self.next_probe:
            self.next_probe = now + probe["periodSeconds"]
            self.failures = 0 if self.passes(probe) else self.failures + 1
            self.ready = self.failures == 0 or self.ready and self.failures < probe["failureThreshold"]
        self.report()

    def exited(self, status: int) -> None:
        policy = self.spec["restartPolicy"]
        if status == 0 and len(self.containers) > 1:
            del self.containers[0]
        elif policy == "Always" or status and policy == "OnFailure":
            self.next_start, self.restarts = time.monotonic() + RESTART_SECONDS, self.restarts + 1
        else:
            self.phase = "Failed" if status else "Succeeded"

    def report(self) -> None:
        if self.reported != (self.phase, self.ready):
            self.reported = self.phase, self.ready
            since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            ready = {"type": "Ready", "status": str(self.ready), "lastTransitionTime": since}
            status = {
                "phase": self.phase,
                "podIP": self.address,
                "podIPs": [{"ip": self.address}],
                "conditions": [ready],
            }
            self.api.call("PATCH", f"{CORE}/pods/{self.name}/status", {"status": status})

    def stop(self) -> bool:
        """Returns whether the pod has stopped."""
        self.ready = False
        if self.process is None or self.process.poll() is not None:
            return True
        self.deleted_at = self.deleted_at or time.monotonic()
        elapsed = time.monotonic() - self.deleted_at
        lifecycle = self.containers[0].get("lifecycle")
        if elapsed > self.spec["terminationGracePeriodSeconds"]:
            self.process.kill()
        elif not self.terminated and elapsed >= (lifecycle["preStop"]["sleep"]["seconds"] if lifecycle else 0):
            self.terminated = True
            terminate(self.process)
        return False


class Kubelet(threading.Thread):
    def __init__(self, api: ControlPlane, image: Image, directory: Path) -> None:
        super().__init__(daemon=True)
        self.api, self.image, self.directory = api, image, directory
        self.pods: dict[str, Pod] = {}
        # The fewest ready pods since the caller last reset it.
        self.ready_min = 0
        self.dead_machines: set[str] = set()
        self.stopping = threading.Event()

    def run(self) -> None:
        while not self.stopping.wait(PERIOD_SECONDS):
            self.provision_volumes()
            self.run_pods()
            self.publish_names()
            self.ready_min = min(self.ready_min, sum(pod.ready for pod in self.pods.values()))

    def pod(self, name: str) -> Pod:
        return next(pod for pod in list(self.pods.values()) if pod.name == name)

    def provision_volumes(self) -> None:
        for claim in self.api.items(f"{CORE}/persistentvolumeclaims"):
            if "volumeName" not in claim["spec"]:
                name, uid = claim["metadata"]["name"], claim["metadata"]["uid"]
                spec = {
                    "claimRef": {"namespace": NAMESPACE, "name": name, "uid": uid},
                    "accessModes": claim["spec"]["accessModes"],
                    "capacity": claim["spec"]["resources"]["requests"],
                    "hostPath": {"path": str(self.directory / "volumes" / f"{uid}-data")},
                }
                self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": uid}, "spec": spec})

    def run_pods(self) -> None:
        listed = {pod["metadata"]["uid"]: pod for pod in self.api.items(f"{CORE}/pods") if "nodeName" in pod["spec"]}
        for uid in {*listed, *self.pods}:
            if uid in listed and listed[uid]["spec"]["nodeName"] in self.dead_machines:
                if uid in self.pods and self.pods[uid].stop():
                    # As the node lifecycle controller would. Nothing confirms a deletion.
                    self.pods[uid].report()
            elif uid in listed and "deletionTimestamp" not in listed[uid]["metadata"]:
                if uid not in self.pods:
                    self.pods[uid] = Pod(self.api, self.image, self.directory, listed[uid])
                self.pods[uid].step()
            elif uid not in self.pods or self.pods[uid].stop():
                if pod := self.pods.pop(uid, None):
                    self.image.network.remove_host(pod.address)
                if uid in listed:
                    options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                    self.api.call("DELETE", f"{CORE}/pods/{listed[uid]['metadata']['name']}", options)

    def publish_names(self) -> None:
        """A Service's name leads straight to its ready pods."""
        records = []
        for service in (service["metadata"]["name"] for service in self.api.items(f"{CORE}/services")):
            for endpoint in self.api.endpoints(service):
                address = endpoint["addresses"][0]
                records.append((address, f"{service}.{DOMAIN}"))
                if host := endpoint.get("hostname"):
                    records.append((address, f"{host}.{service}.{DOMAIN}"))
        self.image.network.publish(records)
