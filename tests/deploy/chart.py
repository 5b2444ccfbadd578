"""Takes a Helm release through its life, while a client writes through its Service."""

import json
import re
import shutil
import threading
import urllib.error
from collections.abc import Iterator
from pathlib import Path

import redis
from control_plane import CORE, ControlPlane, Json
from kubelet import DOMAIN, MISSING_TAG, Kubelet
from sandbox import ROOT, Failure, Image, attempt, conda_program, expect, run, wait_for

CHART = ROOT / "ops/deploy/chart"
IMAGE = "--set=image.repository=localhost/weir"
WAIT = ["--wait", "--timeout=4m"]
STREAMS = [f"stream-{number}" for number in range(10)]
BAD_VALUES = {
    "image.repository=": "set image.repository",
    "nodes=0": "minimum",
    "memory=2G": "pattern",
    "replicaCount=5": "additional properties",
    "settings.requirepass=secret": "use auth.existingSecret",
    "settings.port=7002": "the chart sets it",
}


class Release:
    def __init__(self, image: Image, directory: Path) -> None:
        self.helm, self.directory = conda_program("kubernetes-helm", "helm"), directory
        self.api = ControlPlane(directory)
        self.kubelet = Kubelet(self.api, image, directory)
        self.kubelet.start()

    def install(self, *values: str) -> None:
        self.tls = "tls.enabled=true" in values
        run(
            self.helm,
            "install",
            "weir",
            CHART,
            IMAGE,
            *WAIT,
            "--wait-for-jobs",
            *(f"--set={value}" for value in values),
        )
        pod = self.kubelet.pod("weir-0")
        self.password = pod.environment(pod.containers[0])["WEIR_PASSWORD"]
        if self.tls:
            (self.directory / "ca.crt").write_text(pod.secret("weir-tls")["ca.crt"])
        wait_for("the Service has endpoints", lambda: f" weir.{DOMAIN}" in self.kubelet.image.network.hosts.read_text())

    def uninstall(self) -> None:
        # With --wait and --cascade=foreground, Helm 4.2 sometimes fails before its timeout while the pods stop.
        run(self.helm, "uninstall", "weir")
        wait_for("all pods are gone", lambda: not self.api.items(f"{CORE}/pods"))

    def upgrade_command(self, *values: str) -> list[str | Path]:
        return [self.helm, "upgrade", "weir", CHART, "--reuse-values", *WAIT, *(f"--set={value}" for value in values)]

    def upgrade(self, *values: str) -> str:
        return run(*self.upgrade_command(*values))

    def weir(self, *arguments: str) -> Json:
        """Like `kubectl exec weir-0 -- weir ... --json`."""
        output = self.directory / "exec.log"
        output.unlink(missing_ok=True)
        tls = ["--tls-ca-cert", "/tls/ca.crt"] if self.tls else []
        status = self.kubelet.pod("weir-0").start([*arguments, "--json", *tls], output).wait()
        text = output.read_text()
        expect(status, 0, f"weir {' '.join(arguments)} printed {text}")
        return json.JSONDecoder().raw_decode(text, text.index("{"))[0]

    def healthy_nodes(self) -> list[Json]:
        return self.weir("status", "--wait", "--timeout", "3m")["nodes"]

    def login(self) -> Json:
        tls = {"ssl": True, "ssl_ca_certs": str(self.directory / "ca.crt"), "ssl_check_hostname": True}
        return {"password": self.password, "socket_timeout": 10, **(tls if self.tls else {})}

    def client(self) -> redis.Redis:
        return redis.Redis(host=f"weir.{DOMAIN}", port=6379, **self.login())

    def addresses(self) -> dict[str, str]:
        """Of the nodes' pods. A new pod has a new address."""
        pods = self.api.items(f"{CORE}/pods?labelSelector=app.kubernetes.io/component%3Dnode")
        return {pod["metadata"]["name"]: pod["status"].get("podIP") for pod in pods}

    def wait_ready(self, count: int) -> None:
        wait_for(f"{count} pods are ready", lambda: len(self.api.endpoints("weir")) == len(self.addresses()) == count)

    def evict(self, name: str) -> bool:
        try:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
            return self.api.call("POST", f"{CORE}/pods/{name}/eviction", eviction) is not None
        except urllib.error.HTTPError as error:
            expect(error.code, 429, f"the reply to an eviction, {error}")
            return False


class Writer(threading.Thread):
    def __init__(self, release: Release) -> None:
        super().__init__(daemon=True)
        self.client, self.stopping = release.client(), threading.Event()
        self.acknowledged: set[tuple[str, bytes]] = set()
        self.errors = 0

    def run(self) -> None:
        while not self.stopping.wait(0.02):
            stream = STREAMS[len(self.acknowledged) % len(STREAMS)]
            try:
                self.acknowledged.add((stream, self.client.xadd(stream, {"field": "value"})))
            except redis.RedisError:
                self.errors += 1

    def expect_nothing_lost(self, client: redis.Redis | redis.RedisCluster) -> None:
        acknowledged = self.acknowledged.copy()
        stored = {(stream, entry) for stream in STREAMS for entry, _ in client.xrange(stream)}
        expect(acknowledged - stored, set(), "lost entries")
        if not acknowledged:
            raise Failure("no write was acknowledged")


def check_install(release: Release) -> Iterator[str]:
    run(release.helm, "lint", "--strict", CHART, IMAGE)
    for value, reason in BAD_VALUES.items():
        refusal = attempt(release.helm, "template", CHART, IMAGE, f"--set={value}").stderr
        expect(reason in refusal, True, f"the refusal of {value}, {refusal!r}")
    yield "bad values are refused"

    parent = release.directory / "parent"
    shutil.copytree(CHART, parent / "charts/weir")
    dependency = {"name": "weir", "version": "*", "condition": "weir.enabled"}
    (parent / "Chart.yaml").write_text(
        json.dumps({"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]})
    )
    for enabled in ("true", "false"):
        manifests = run(release.helm, "template", parent, f"--set=weir.enabled={enabled},weir.image.repository=weir")
        expect("kind: StatefulSet" in manifests, enabled == "true", f"a StatefulSet with weir.enabled={enabled}")
    yield "a parent chart turns it on and off"

    release.install("tls.enabled=true")
    nodes = release.healthy_nodes()
    expect(sorted(node["zone"] for node in nodes), ["a", "b", "c"], "the nodes' zones")
    chart_version = json.loads(run(release.helm, "list", "--output=json"))[0]["app_version"]
    expect(chart_version, nodes[0]["version"], "appVersion in Chart.yaml")
    expect(release.client().config_get("maxmemory"), {"maxmemory": str(819 << 20)}, "maxmemory")
    address = release.addresses()["weir-0"]
    listeners = run("ip", "netns", "exec", address, "ss", "--no-header", "--listening", "--tcp", "--numeric", "--ipv6")
    expect({":6379", ":7001", ":17001", ":27001"} - set(re.findall(r":\d+", listeners)), set(), "ports without IPv6")
    visible = release.api.kubectl("get", "pods,configmaps", "--output=json") + run("ps", "-eww", "-o", "args")
    expect(release.password in visible, False, "the password is visible")
    yield "`helm install --wait` with TLS, in three zones and a restricted namespace"


def check_updates(release: Release) -> Iterator[str]:
    before, secrets = release.addresses(), release.api.kubectl("get", "secret", "weir-auth", "weir-tls", "-ojson")
    release.kubelet.ready_min = 3
    release.upgrade("settings.maxmemory=500000000", "settings.log-json=true")
    expect(set(release.addresses().values()) & set(before.values()), set(), "pods that were not replaced")
    expect(release.kubelet.ready_min, 2, "the fewest ready pods")
    expect(release.client().config_get("maxmemory"), {"maxmemory": "500000000"}, "maxmemory")
    after = release.api.kubectl("get", "secret", "weir-auth", "weir-tls", "-ojson")
    expect(*([item["data"] for item in json.loads(text)["items"]] for text in (after, secrets)), "the secrets")
    yield "an upgrade replaces one pod at a time and keeps the secrets"

    release.api.kubectl("cordon", "--selector=kubernetes.io/hostname")
    wait_for("the budget allows an eviction", lambda: release.evict("weir-1"))
    wait_for("weir-1 is pending", lambda: release.addresses().get("weir-1", "gone") is None)
    expect(release.evict("weir-2"), False, "a second eviction")
    before = release.addresses()
    # Only the hook's pod is new enough to tolerate the cordon.
    refusal = attempt(*release.upgrade_command("hookTimeout=2s", "tolerations[0].operator=Exists")).stderr
    expect("pre-upgrade hooks failed" in refusal, True, f"the refusal of an upgrade, {refusal!r}")
    expect(release.addresses(), before, "the pods")
    release.api.kubectl("uncordon", "--selector=kubernetes.io/hostname")
    release.wait_ready(3)
    yield "while a pod is down, evictions and upgrades are refused"


def check_lost_volume(release: Release) -> Iterator[str]:
    before = {node["name"]: node["id"] for node in release.healthy_nodes()}
    release.api.kubectl("delete", "pvc", "data-weir-0", "--wait=false")
    release.api.kubectl("delete", "pod", "weir-0")
    release.wait_ready(3)
    replaced = [node["name"] for node in release.healthy_nodes() if node["id"] != before[node["name"]]]
    expect(replaced, ["weir-0"], "the nodes with a new identity")
    release.weir("verify")
    yield "a pod that lost its volume heals"


def check_dead_machine(release: Release) -> Iterator[str]:
    before, machine = release.addresses()["weir-1"], release.kubelet.pod("weir-1").spec["nodeName"]
    release.kubelet.dead_machines.add(machine)
    release.api.kubectl("delete", "pod", "weir-1", "--wait=false")
    release.api.kubectl("delete", "node", machine)
    wait_for("weir-1 has moved", lambda: release.addresses().get("weir-1") not in (None, before))
    release.wait_ready(3)
    expect(len(release.healthy_nodes()), 3, "the number of nodes")
    yield "the pod of a dead machine moves once the machine is deleted"


def check_bad_image(release: Release) -> Iterator[str]:
    for tag, ready in ((MISSING_TAG, 0), ("good", 3)):
        run(release.helm, "upgrade", "weir", CHART, "--no-hooks", "--reuse-values", f"--set=image.tag={tag}")
        release.api.kubectl("delete", "pod", "-l", "app.kubernetes.io/instance=weir,app.kubernetes.io/component=node")
        wait_for(
            f"{ready} of 3 pods are ready",
            lambda ready=ready: (len(release.addresses()), len(release.api.endpoints("weir"))) == (3, ready),
        )
    expect(len(release.healthy_nodes()), 3, "the number of nodes")
    yield "a bad image on all pods is repaired by an upgrade and deleting the pods"


def check_one_pod_per_machine(release: Release) -> Iterator[str]:
    used = ",".join(release.kubelet.pod(name).spec["nodeName"] for name in release.addresses())
    release.api.kubectl("taint", "node", f"--selector=kubernetes.io/hostname notin ({used})", "away=yes:NoSchedule")
    release.api.kubectl("scale", "statefulset/weir", "--replicas=4")
    wait_for("weir-3 is refused", lambda: "topology spread" in str(release.api.call("GET", f"{CORE}/pods/weir-3")))
    release.api.kubectl("scale", "statefulset/weir", "--replicas=3")
    release.wait_ready(3)
    release.api.kubectl("taint", "node", f"--selector=kubernetes.io/hostname notin ({used})", "away-")
    yield "a fourth pod does not share one of three machines"


def check_scaling(release: Release) -> Iterator[str]:
    before = release.addresses()
    for count in (5, 4):
        expect("weir rebalance" in release.upgrade(f"nodes={count}"), True, "the notes ask for a rebalance")
        release.weir("rebalance", "--shards", "auto", "--yes")
        expect(sum(node["replicas"] > 0 for node in release.healthy_nodes()), count, "the nodes with replicas")
        if count == 4:
            # As after an upgrade that timed out once its hook had run.
            release.weir("node", "remove", "weir-3", "--yes")
        notes = release.upgrade("nodes=3")
        expect([node["name"] for node in release.healthy_nodes()].count("weir-3"), 0, "members named weir-3")
        command = next(line for line in notes.splitlines() if "delete pvc" in line)
        release.api.kubectl(*command.split()[1:])
    expect(release.addresses(), before, "the first pods")
    yield "scaling from 3 to 5, 3, 4 and 3 nodes restarts no other pod"


def check(image: Image, directory: Path) -> Iterator[str]:
    release = Release(image, directory)
    yield from check_install(release)
    writer = Writer(release)
    writer.start()
    for step in (check_updates, check_lost_volume, check_scaling, check_dead_machine, check_bad_image):
        yield from step(release)
    yield from check_one_pod_per_machine(release)
    writer.stopping.set()
    writer.join()
    writer.expect_nothing_lost(redis.RedisCluster(host=f"weir-nodes.{DOMAIN}", port=7001, **release.login()))
    yield f"a cluster client reads all {len(writer.acknowledged)} acknowledged entries ({writer.errors} writes failed)"

    refusal = attempt(*release.upgrade_command("nodes=2")).stderr
    expect("cannot scale below three" in refusal, True, f"the refusal of an upgrade, {refusal!r}")
    refusal = attempt(*release.upgrade_command("tls.enabled=false")).stderr
    expect("cannot change tls.enabled" in refusal, True, f"the refusal of an upgrade, {refusal!r}")
    password = release.password
    release.uninstall()
    release.install()
    expect(release.password, password, "the password")
    expect(len(release.healthy_nodes()), 3, "the number of nodes")
    writer.expect_nothing_lost(release.client())
    yield "uninstalling keeps the data and the password, and allows switching TLS"

    release.uninstall()
    release.api.kubectl("delete", "pvc", "--selector=app.kubernetes.io/instance=weir")
    release.api.kubectl("create", "secret", "generic", "own", "--from-literal=password=a $(B) \\ 'c")
    own = ["auth.existingSecret=own", "tls.existingSecret=weir-tls", "settings.tls-auth-clients=yes"]
    release.install("tls.enabled=true", "nodes=5", "settings.replicas=5", *own)
    release.upgrade()
    release.kubelet.stopping.set()
    release.kubelet.join()
    yield "five new nodes with the user's secrets and client certificates"
