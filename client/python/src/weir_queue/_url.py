"""Parses URLs. No error repeats a part of one, because it may contain a password."""

import os
import re
from dataclasses import dataclass, field
from typing import TypeAlias
from urllib.parse import parse_qsl, unquote

Address: TypeAlias = tuple[str, int]

URL = re.compile(r"(rediss?)(\+sentinel)?://(?:([^:]*)(?::(.*))?@)?([^/?]+)([^?]*)(?:\?(.*))?")
TLS_FILES = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")


@dataclass(frozen=True)
class Url:
    seeds: list[Address]
    database: int
    master: str | None
    """The name of the master, if the seeds are sentinels."""
    tls: dict[str, str] | None
    username: str | None
    password: str | None = field(repr=False)


def parse_url(text: str) -> Url:
    if not (match := URL.fullmatch(text.strip())):
        raise ValueError("the URL must be redis://HOST:PORT, or use rediss://, redis+sentinel:// or rediss+sentinel://")
    scheme, sentinel, username, password, hosts, path, query = match.groups("")
    parts = [part for part in path.split("/") if part]
    database = int(parts.pop()) if parts and parts[-1].isdecimal() else 0
    master = unquote(parts.pop() if parts else "mymaster") if sentinel else None
    if parts or database > 15:
        raise ValueError("the URL's path must be a database from /0 to /15, or /MASTER/DATABASE with Sentinel")
    files = dict(parse_qsl(query, keep_blank_values=True))
    for name, file in files.items():
        if scheme != "rediss" or name not in TLS_FILES:
            raise ValueError(f"the only URL parameters are {', '.join(TLS_FILES)}, and they need rediss://")
        if not os.path.isfile(file):
            raise ValueError(f"the URL's {name} is not a file")
    return Url(
        seeds=[parse_address(host, 26379 if sentinel else 6379) for host in hosts.split(",")],
        database=database,
        master=master,
        tls=files if scheme == "rediss" else None,
        username=unquote(username) or None,
        password=unquote(password) or None,
    )


def parse_address(text: str, default_port: int) -> Address:
    match = re.fullmatch(r"(\[[^\]]+\]|[\w.-]+)(?::(\d+))?", text.strip())
    if not match or not 0 < (port := int(match[2] or default_port)) < 65536:
        raise ValueError("the URL's hosts must be HOST:PORT, separated by commas")
    return match[1].strip("[]"), port
