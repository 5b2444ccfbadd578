"""Validates the compose file, and runs the commands and environment that Docker Compose renders from it."""

import json
import re
import secrets
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import redis
from sandbox import ROOT, Image, attempt, conda_program, expect, run, terminate, wait_for


class Project:
    def __init__(self, image: Image, directory: Path, services: dict[str, dict]) -> None:
        self.image, self.directory, self.services = image, directory, services
        self.addresses: dict[str, str] = {}
        self.containers: dict[str, subprocess.Popen[bytes]] = {}

    def mounts(self, name: str) -> dict[str, Path]:
        service, mounts = self.services[name], {}
        for volume in service["volumes"]:
            mounts[volume["target"]] = source = self.directory / f"volume-{volume['source']}"
            # As in Docker, a new volume starts as a copy of the image's directory.
            if not source.exists():
                run("cp", "-a", f"{self.image.root}{volume['target']}", source)
        return mounts

    def start(self, name: str, arguments: list[str], log: str) -> subprocess.Popen[bytes]:
        environment = self.services[name]["environment"]
        return self.image.start(arguments, environment, self.mounts(name), self.addresses[name], self.directory / log)

    def up(self, name: str) -> None:
        self.addresses[name] = self.image.network.add_host()
        self.image.network.publish([(address, host) for host, address in self.addresses.items()])
        self.containers[name] = self.start(name, self.services[name]["command"], f"{name}.log")

    def down(self, name: str) -> None:
        terminate(self.containers[name])
        expect(self.containers[name].wait(15), 0, f"the exit status of {name} after SIGTERM")
        self.image.network.remove_host(self.addresses.pop(name))

    def execute(self, name: str, *arguments: str) -> int:
        return self.start(name, list(arguments), "exec.log").wait()

    def wait_healthy(self) -> None:
        for name, service in self.services.items():
            _, program, *arguments = service["healthcheck"]["test"]
            expect(program, "weir", "the health check's program")
            wait_for(f"{name} is healthy", lambda name=name, arguments=arguments: self.execute(name, *arguments) == 0)


def check(image: Image, directory: Path) -> Iterator[str]:
    compose = [conda_program("docker-compose", "docker-compose"), "--file", ROOT / "ops/deploy/compose.yaml"]
    expect("set WEIR_PASSWORD" in attempt(*compose, "config", env={"WEIR_PASSWORD": ""}).stderr, True, "the refusal")
    password = secrets.token_hex(16)
    services = json.loads(run(*compose, "config", "--format", "json", env={"WEIR_PASSWORD": password}))["services"]
    yield "the file is valid, and needs a password"

    build = services["n1"]["build"]
    recipes = (Path(build["context"], build["dockerfile"]), ROOT / "ops/deploy/Containerfile")
    expect(*(re.findall(r"^USER .*", path.read_text(), re.MULTILINE | re.DOTALL) for path in recipes), "the settings")
    yield "its image from source has the settings of the packaged image"

    project = Project(image, directory, services)
    for name in services:
        project.up(name)
    expect(project.execute("n1", "init", "--yes"), 0, "weir init")
    project.wait_healthy()
    with redis.RedisCluster(host="n1", port=7001, password=password) as client:
        for number in range(100):
            client.xadd(f"stream-{number % 10}", {"n": number})
    pid = run("pgrep", "--parent", str(project.containers["n1"].pid)).strip()
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    expect(status["Uid"].split()[0], "10001", "the server's user")
    yield "three non-root nodes serve a cluster client"

    def entries(host: str) -> int:
        with redis.Redis(host=host, port=6379, password=password) as client:
            return sum(client.xlen(f"stream-{number}") for number in range(10))

    project.down("n2")
    shutil.rmtree(directory / "volume-n2")
    project.up("n2")
    project.wait_healthy()
    expect(project.execute("n2", "verify"), 0, "weir verify")
    expect(entries("n2"), 100, "entries after the loss of a volume")
    yield "a node that lost its volume heals"

    for step in (project.down, project.up):
        for name in services:
            step(name)
    project.wait_healthy()
    expect(entries("n3"), 100, "entries after a restart")
    for name in services:
        project.down(name)
    yield "all nodes restart with new addresses"
