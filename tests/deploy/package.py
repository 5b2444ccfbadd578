"""Static checks of the package. The test of docs/deployment.md installs and runs it."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from sandbox import attempt, expect, run

# In tenths. A unit without hardening has 96.
EXPOSURE_MAX = 15


def commands(program: Path, *words: str) -> Iterator[tuple[str, ...]]:
    yield program.name, *words
    sections = re.findall(r"^(?:C|\w+ c)ommands:\n((?:  .*\n)+)", run(program, *words, "--help"), re.MULTILINE)
    for name in re.findall(r"^  (\S+)", "".join(sections), re.MULTILINE):
        if name != "help":
            yield from commands(program, *words, name)


def check(dist: Path, directory: Path) -> Iterator[str]:
    package = next(dist.glob("*.deb"))
    run("lintian", "--fail-on", "error,warning", package)
    yield "lintian reports no errors or warnings"

    if "VERSION_CODENAME=bookworm" in Path("/etc/os-release").read_text():
        depends = run("dpkg-deb", "--field", package, "Depends")
        expect(re.findall(r"libc6 \(>= ([\d.]+)\)", depends), ["2.34"], "the oldest glibc")
        yield "built on Debian 12, it needs glibc 2.34"

    run("dpkg-deb", "--extract", package, directory)
    usr = directory / "usr"
    licenses = (usr / "share/doc/weir/THIRD-PARTY-LICENSES.txt").read_text()
    for notice in ("Tokio Contributors", "Lua.org, PUC-Rio", "Jason Evans", "preact "):
        expect(notice in licenses, True, f"the third-party licences name {notice!r}")
    run("promtool", "check", "config", usr / "share/weir/monitoring/prometheus.yml")
    expect("panels" in json.loads((usr / "share/weir/monitoring/dashboard.json").read_text()), True, "the dashboard")
    yield "it has the third-party licences, the alerts and the dashboard"

    # Checks that the program exists.
    unit = usr / "lib/systemd/system/weir.service"
    unit.write_text(unit.read_text().replace("=/usr/bin/", f"={usr}/bin/"))
    verified = attempt("systemd-analyze", "verify", unit, env={"MANPATH": str(usr / "share/man")})
    expect((verified.returncode, verified.stdout + verified.stderr), (0, ""), "systemd-analyze verify")
    run("systemd-analyze", "security", "--offline=true", f"--threshold={EXPOSURE_MAX}", unit)
    yield f"the unit is valid, with an exposure of at most {EXPOSURE_MAX / 10}"

    settings, data = directory / "etc/weir/weir.toml", directory / "data"
    data.mkdir()
    start = [usr / "bin/weir", "start", "--config", settings, "--default-name", "n1", "--dir", data]
    refusal = attempt("timeout", "10", *start).stderr
    expect("--cluster is missing" in refusal, True, f"the refusal to start unconfigured, {refusal!r}")
    settings.write_text(
        re.sub(r"^#(?=\w)", "", settings.read_text(), flags=re.MULTILINE).replace("/etc/weir", "absent")
    )
    refusal = attempt("timeout", "10", *start).stderr
    expect("absent/" in refusal, True, f"the refusal of missing certificates, {refusal!r}")
    yield "the settings file starts no cluster as shipped, and its examples are valid"

    wanted = {"-".join(words) + ".1.gz" for program in (usr / "bin").iterdir() for words in commands(program)}
    expect({page.name for page in (usr / "share/man/man1").iterdir()}, wanted, "the man pages")
    for shell in ("bash", "zsh", "fish"):
        scripts = [path for path in usr.glob(f"share/{shell}*/*/*")]
        expect(len(scripts), 2, f"the number of completions for {shell}")
        for script in scripts:
            run(shell, "-n", script)
    yield f"all {len(wanted)} commands have a man page, and the completions parse"
