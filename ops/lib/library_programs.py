"""Builds, lints and runs the programs in tests/clients/java and tests/clients/go.

A program's argument is a JSON object, as in Target.java. For each line `STEP PHASE` on stdin it prints its results as
JSON lines, and then `done`. The steps are:
  connect   creates a client for each library and mode, which all later steps use
  check     runs each client's scenarios
  write     starts writing to all shards in the background
  verify    stops once each shard has accepted another write, and looks for all acknowledged writes
"""

import concurrent.futures
import json
import os
import re
import shutil
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from lib.driver import ROOT, Failure

JAVA, GO, OUTPUT = ROOT / "tests/clients/java", ROOT / "tests/clients/go", ROOT / "target/clients"
POM, GO_MOD, NEWEST_MOD = JAVA / "pom.xml", GO / "go.mod", GO / "newest.mod"
# The file that pins each library, and its name there. The libraries of one file share a process.
LIBRARIES = {
    "jedis": (POM, "jedis"),
    "lettuce": (POM, "lettuce-core"),
    "redisson": (POM, "redisson"),
    "spring": (POM, "spring-data-redis"),
    "vertx": (POM, "vertx-redis-client"),
    "go-redis": (GO_MOD, "go-redis/v9"),
    "go-redis-newest": (NEWEST_MOD, "go-redis/v9"),
    "rueidis": (GO_MOD, "rueidis"),
    "valkey-go": (GO_MOD, "valkey-go"),
    "asynq": (GO_MOD, "asynq"),
    "watermill": (GO_MOD, "watermill-redisstream"),
}
BUILD_CLASSPATH = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath"
# The runs are too short for optimizing compilers to pay off.
JVM_FLAGS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
GO_FLAGS = ["-trimpath", "-buildvcs=false", "-gcflags=all=-N -l -dwarf=false"]
STEP_SECONDS = 400


class Program(NamedTuple):
    command: list[str]
    libraries: list[str]


class Result(NamedTuple):
    server: str
    phase: str
    library: str
    mode: str
    scenario: str
    failure: str = ""
    errors: int = 0
    stall_seconds: float = 0


def version(library: str) -> str:
    manifest, name = LIBRARIES[library]
    return str(re.findall(rf"{name}(?: v|</artifactId>\s*<version>)(\d+\.\d+\.\d+)", manifest.read_text())[0])


def build(libraries: Sequence[str]) -> list[Program]:
    """Jedis and go-redis alone are built without downloading the other libraries."""
    groups: dict[Path, list[str]] = {}
    for library in libraries:
        groups.setdefault(LIBRARIES[library][0], []).append(library)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        java = [pool.submit(build_java, groups.pop(POM))] if POM in groups else []
        go = [build_go(manifest, names) for manifest, names in groups.items()]
        return [task.result() for task in java] + go


def run_tool(directory: Path, *command: str | Path) -> None:
    if not shutil.which(command[0]):
        raise Failure(f"{command[0]} is not installed; run `ops/setup libraries`")
    environment = {"MAVEN_OPTS": " ".join(JVM_FLAGS), "GOGC": "400", **os.environ, "CGO_ENABLED": "0"}
    if subprocess.run(command, cwd=directory, env=environment, stdout=sys.stderr, check=False).returncode != 0:
        raise Failure(f"{command[0]} failed in {directory}")


def build_java(libraries: list[str]) -> Program:
    everything = libraries != ["jedis"]
    sources = sorted(JAVA.glob("weir/*.java")) if everything else [JAVA / "weir/Main.java", JAVA / "weir/WithJedis.java"]
    return Program([*compile_java(sources, everything), "weir.Main"], libraries)


def jedis_program(name: str) -> list[str]:
    """Builds a standalone class, and returns its command."""
    return [*compile_java([JAVA / f"{name}.java"], everything=False), name]


def compile_java(sources: list[Path], everything: bool) -> list[str]:
    output = OUTPUT / ("java-all" if everything else "java")
    jars = output / "classpath"
    if not jars.exists() or jars.stat().st_mtime < POM.stat().st_mtime:
        jars.unlink(missing_ok=True)
        profile = ["-Pall"] if everything else []
        run_tool(JAVA, "mvn", "--batch-mode", "--quiet", *profile, BUILD_CLASSPATH, f"-Dmdep.outputFile={jars}")
    # `classfile` warns about annotations inside the jars of Vert.x, not about these sources.
    javac = ["javac", *(f"-J{flag}" for flag in JVM_FLAGS), "-Xlint:all,-classfile", "-Werror", "-proc:none"]
    run_tool(JAVA, *javac, "-cp", jars.read_text(), "-sourcepath", ".", "-d", output, *sources)
    return ["java", *JVM_FLAGS, "-cp", f"{output}{os.pathsep}{jars.read_text()}"]


def build_go(manifest: Path, libraries: list[str]) -> Program:
    everything = manifest == GO_MOD and libraries != ["go-redis"]
    output = OUTPUT / ("go-all" if everything else libraries[0])
    flags = [*GO_FLAGS, f"-modfile={manifest}", *(["-tags=all"] if everything else [])]
    return Program(compile_go(GO, flags, output), libraries)


def go_redis_program(name: str) -> list[str]:
    """Builds a standalone package, and returns its command."""
    return compile_go(GO / name, GO_FLAGS, OUTPUT / name)


def compile_go(package: Path, flags: list[str], output: Path) -> list[str]:
    run_tool(package, "gofmt", "-d", ".")
    run_tool(package, "go", "build", *flags, "-ldflags=-s", "-o", output)
    run_tool(package, "go", "vet", *flags)
    return [str(output)]


class Process:
    def __init__(self, program: Program, server: str, target: Mapping[str, object], directory: Path) -> None:
        self.server, self.log = server, directory / f"{Path(program.command[0]).name}.log"
        command = [*program.command, json.dumps({**target, "libraries": program.libraries})]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def send(self, step: str, phase: str) -> None:
        print(step, phase, file=self.process.stdin, flush=True)

    def results(self, phase: str, seconds: int = STEP_SECONDS) -> list[Result]:
        """Waits for the end of the current step."""
        assert self.process.stdout
        watchdog = threading.Timer(seconds, self.process.kill)
        watchdog.start()
        results: list[Result] = []
        try:
            for line in self.process.stdout:
                if line == "done\n":
                    return results
                results.append(Result(self.server, phase, **json.loads(line)))
        finally:
            watchdog.cancel()
        raise Failure(f"a program exited, or took over {seconds} s, in the phase {phase!r}; see {self.log}")
