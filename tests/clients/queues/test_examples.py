"""Installs both packages outside the checkout, and runs the manual's programs and the examples."""

import http.server
import json
import re
import shutil
import subprocess
import sys
import threading
import time

import pytest
from programs import ROOT, once_per_package, until
from weir_queue import Queue

# One process runs these tests, so that it installs the packages only once.
pytestmark = [once_per_package, pytest.mark.xdist_group("examples")]
SHOWN_URL = "redis://127.0.0.1:7000/1"
PAGES = [
    "README.md", "docs/workers.md", "docs/job-records.md", "docs/throughput.md", "client/python/README.md",
    "client/typescript/README.md",
]
EXTENSIONS = {"python": "py", "typescript": "ts"}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    directory = tmp_path_factory.mktemp("project")
    (directory / "package.json").write_text('{"type": "module"}')

    def run(*command):
        subprocess.run(command, cwd=directory, check=True)

    run(sys.executable, "-m", "venv", "--without-pip", "venv")
    run(sys.executable, "-m", "pip", "--python=venv", "install", "--no-compile", ROOT / "client/python", "httpx<1")
    # Packing builds the package, which must not disturb the tests that use the checkout's build.
    copy = tmp_path_factory.mktemp("checkout")
    for name in EXTENSIONS:
        shutil.copytree(ROOT / "client" / name, copy / name, ignore=shutil.ignore_patterns("node_modules", "dist"))
    (copy / "typescript/node_modules").symlink_to(ROOT / "client/typescript/node_modules")
    run("npm", "pack", copy / "typescript")
    run("npm", "install", "--no-audit", "--prefer-offline", *directory.glob("*.tgz"))
    return directory


def start(app, project, source, *flags):
    """Runs the installed command on a file, after compiling it strictly if it is TypeScript."""
    if source.suffix == ".ts":
        modules = ROOT / "client/typescript/node_modules"
        options = ["--strict", "--skipLibCheck", "--module", "nodenext", "--types", "node", "--typeRoots"]
        subprocess.run([modules / ".bin/tsc", *options, modules / "@types", source], cwd=project, check=True)
        source = source.with_suffix(".js")
    command = project / ("venv/bin" if source.suffix == ".py" else "node_modules/.bin") / "weir-queue"
    return app.spawn([command, source, *flags], PYTHONPATH="", WEIR_URL=app.config["url"])


def test_the_programs_in_the_manual_print_what_it_shows(app, project, language, url, db):
    pattern = r"```(?:python|js)\n((?:#|//) (\w+\.(?:py|mjs))\n.*?)```"
    programs = [(page, *found) for page in PAGES for found in re.findall(pattern, (ROOT / page).read_text(), re.DOTALL)]
    programs = [program for program in programs if program[2].endswith(".py") == (language == "python")]
    assert len(programs) >= 3
    for page, text, name in programs:
        db("FLUSHALL")
        (project / name).write_text(text.replace(SHOWN_URL, url))
        worker = start(app, project, project / name, "--drain").finish()
        shown = re.search(rf"weir-queue {name} --drain\n(?:\.\.\.\n)?([^$`]*)", (ROOT / page).read_text())
        assert worker.out.read_text() == shown[1], page


@pytest.fixture
def endpoint():
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            status = 200 if body in server.bodies else {"busy": 429, "gone": 410, "broken": 500}.get(body, 200)
            server.bodies.append(body)
            server.times.setdefault(body, []).append(time.monotonic())
            if body == "long":
                server.release.wait()
            self.send_response(status)
            self.send_header("Retry-After", "2")
            self.end_headers()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.bodies, server.times, server.release = [], {}, threading.Event()
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        yield server
        server.shutdown()


def test_the_webhook_sender(app, project, language, db, endpoint):
    example = ROOT / f"client/{language}/examples/webhooks.{EXTENSIONS[language]}"
    assert len(example.read_text().splitlines()) < 30
    db("DEL", "webhooks", "{webhooks}:dead")

    def hook(body):
        return {"url": f"http://127.0.0.1:{endpoint.server_port}/", "body": body}

    events = [["acme", f"a{n}", "paid", hook(n)] for n in [*range(25), 3]]
    events += [["bolt", body, "paid", hook(body)] for body in ("busy", "broken", "gone", "last")]
    urgent = json.dumps(["core", "r", "refund.card", hook("long")])[1:-1]
    calls = {
        "python": f"for event in {json.dumps(events)}: notify(*event)\nnotify({urgent}, True)\n"
        f"subscribe_to_digest('dune', {json.dumps(hook('digest'))})",
        "typescript": "".join(f"void notify({json.dumps(event)[1:-1]});\n" for event in events)
        + f"await notify({urgent}, true);\nawait subscribeToDigest('dune', {json.dumps(hook('digest'))});",
    }
    (project / example.name).write_text(example.read_text() + calls[language])
    worker = start(app, project, project / example.name)
    until(lambda: {24, "last", "long"} <= set(endpoint.bodies) and db("XLEN", "webhooks") == 1)
    assert db("XINFO", "KEYS", "webhooks", "workers", "KEY", "core")[0]["priority"] == 1
    worker.process.terminate()
    until(lambda: "stopping" in worker.log)
    endpoint.release.set()

    assert worker.finish().out.read_text().splitlines()[:-1] == ["refund for core"]
    assert [body for body in endpoint.bodies if isinstance(body, int)] == list(range(25))
    # Job 1 cannot start before job 0 has arrived, and job 21 starts two windows of the rate after it.
    assert endpoint.times[21][0] - endpoint.times[0][0] > 1.9
    retried = [body for body in endpoint.bodies if body in ("busy", "broken", "gone", "last")]
    assert retried == ["busy", "busy", "broken", "broken", "gone", "last"]
    assert endpoint.times["busy"][1] - endpoint.times["busy"][0] > 1.9
    assert (db("XLEN", "webhooks"), db("XLEN", "{webhooks}:dead")) == (0, 1)
    assert db("XSCHEDULE", "LIST", "webhooks", "WITHREPEAT")[0][3]["tz"] == "Europe/Berlin"


@pytest.mark.parametrize("pages", [60, pytest.param(5000, marks=pytest.mark.slow)])
def test_the_document_import(app, project, language, url, pages):
    example = ROOT / f"client/{language}/examples/imports.{EXTENSIONS[language]}"
    assert len(example.read_text().splitlines()) < 35
    texts = json.dumps(["" if number == 7 else "two words" for number in range(1, pages + 1)])
    call, show = ("{}\n", "print({})\n") if language == "python" else ("await {};\n", "console.log(await {});\n")
    steps = [*(f"start('{name}', {texts})" for name in ("book", "book", "draft")), "cancel('draft')"]
    reports = [f"progress('{name}')" for name in ("book", "draft", "other")]
    (project / example.name).write_text("".join([example.read_text(), *map(call.format, steps), *map(show.format, reports)]))
    assert start(app, project, project / example.name, "--drain").finish().out.read_text().splitlines() == [
        f"blocked, {pages} pages left",
        "cancelled, 0 pages left",
        "unknown",
        f"{pages} done, 1 failed, 0 returned, 0 lost",
    ]
    assert Queue(url, "imports").job("book").result() == {"words": 2 * (pages - 1), "failed": [7]}
