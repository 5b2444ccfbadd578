"""A real Prometheus with the files of ops/monitoring."""

import json
import math
import re
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from local_cluster import Node, free_ports

from lib.driver import ROOT, Failure

MONITORING = ROOT / "ops/monitoring"
RULES = MONITORING / "alerts.yml"


class Prometheus:
    """Runs the example configuration, with only its targets and intervals changed."""

    def __init__(self, binary: Path, directory: Path, targets: list[str], interval: str, rules: Path = RULES) -> None:
        self.targets = targets
        config = (MONITORING / "prometheus.yml").read_text().replace("_interval: 15s", f"_interval: {interval}")
        config = config.replace("[alerts.yml]", json.dumps([str(rules)]))
        config, replaced = re.subn(r"targets: \[.*\]", f"targets: {json.dumps(targets)}", config)
        if replaced != 1:
            raise Failure("prometheus.yml must have exactly one list of targets")
        (directory / "prometheus.yml").write_text(config)
        port = free_ports(1)
        self.node = Node("prometheus", port, [str(binary), f"--web.listen-address=127.0.0.1:{port}",
                                              "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"], directory)

    def get(self, path: str, **parameters: str) -> Any:
        url = f"http://127.0.0.1:{self.node.port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as reply:
                return json.load(reply)["data"]
        except urllib.error.HTTPError as error:
            raise Failure(f"{path} {parameters}: {error.read().decode()}") from error

    def values(self, query: str) -> list[float]:
        samples = (float(series["value"][1]) for series in self.get("query", query=query)["result"])
        return [value for value in samples if math.isfinite(value)]

    def is_scraping(self) -> bool:
        try:
            return self.values("up") == [1.0] * len(self.targets)
        except (OSError, Failure):
            return False

    def alerts(self, *states: str) -> set[str]:
        return {alert["labels"]["alertname"] for alert in self.get("alerts")["alerts"] if alert["state"] in states}
