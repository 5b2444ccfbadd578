"""Parses URLs. No error repeats a part of one, because it may contain a password."""

import os
import re
from dataclasses import dataclass, field
from typing import TypeAlias
from urllib.parse import parse_qsl, unquote

Address: TypeAlias = tuple[str, int]

TLS_FILES = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
TLS_TEXTS = ("ssl_ca_data", "ssl_ca_path", "ssl_password", "ssl_ciphers")
TLS = (*TLS_FILES, *TLS_TEXTS, "ssl_cert_reqs", "ssl_check_hostname", "ssl_min_version")
LOGIN = ("db", "username", "password", "client_name")
# An application may use one URL for several clients. Leases and failovers depend on this library's own values of these.
IGNORED = (
    *("socket_timeout", "socket_connect_timeout", "socket_keepalive", "socket_read_size", "health_check_interval"),
    *("retry_on_timeout", "retry_on_error", "max_connections", "timeout", "lib_name", "lib_version"),
    *("protocol", "legacy_responses", "decode_responses", "encoding", "encoding_errors"),
)
PARAMETERS = (*LOGIN, *TLS, *IGNORED)
# A password may contain "?" and a parameter may contain "@", so the first known parameter ends the credentials.
NO_QUERY = rf"(?!\?(?:{'|'.join(PARAMETERS)})=)"
CREDENTIALS = rf"((?:{NO_QUERY}[^:])*)(?::((?:{NO_QUERY}.)*))?@"
URL = re.compile(rf"(rediss?)(\+sentinel)?://(?:{CREDENTIALS})?([^/?]+)([^?]*)(?:\?(.*))?")


@dataclass(frozen=True)
class Url:
    seeds: list[Address]
    database: int
    master: str | None
    """The name of the master, if the seeds are sentinels."""
    tls: dict[str, str | int] | None = field(repr=False)
    """The arguments of redis-py's SSLConnection."""
    username: str | None
    password: str | None = field(repr=False)
    client_name: str | None


def parse_url(text: str) -> Url:
    if not (match := URL.fullmatch(text.strip())):
        raise ValueError("the URL must be redis://HOST:PORT, or use rediss://, redis+sentinel:// or rediss+sentinel://")
    scheme, sentinel, username, password, hosts, path, query = match.groups("")
    options = dict(parse_qsl(query, keep_blank_values=True))
    if options.keys() - PARAMETERS:
        raise ValueError(f"the URL has an unknown parameter; the parameters are {', '.join(PARAMETERS)}")
    parts = [part for part in path.split("/") if part]
    database = int(parts.pop()) if parts and parts[-1].isdecimal() else 0
    master = unquote(parts.pop() if parts else "mymaster") if sentinel else None
    if parts or database > 15:
        raise ValueError("the URL's path must be a database from /0 to /15, or /MASTER/DATABASE with Sentinel")
    if not (chosen := options.get("db", str(database))).isdecimal() or int(chosen) > 15:
        raise ValueError("the URL's db must be from 0 to 15")
    tls = {name: value for name, value in options.items() if name in TLS}
    if tls and scheme != "rediss":
        raise ValueError("the URL's ssl_ parameters need rediss://")
    return Url(
        seeds=[parse_address(host, 26379 if sentinel else 6379) for host in hosts.split(",")],
        database=int(chosen),
        master=master,
        tls=parse_tls(tls) if scheme == "rediss" else None,
        username=unquote(username) or options.get("username") or None,
        password=unquote(password) or options.get("password") or None,
        client_name=options.get("client_name") or None,
    )


def parse_tls(options: dict[str, str]) -> dict[str, str | int]:
    for name in TLS_FILES:
        if name in options and not os.path.isfile(options[name]):
            raise ValueError(f"the URL's {name} is not a file")
    if "ssl_ca_path" in options and not os.path.isdir(options["ssl_ca_path"]):
        raise ValueError("the URL's ssl_ca_path is not a directory")
    # Celery spells these values CERT_NONE and so on.
    required = options.get("ssl_cert_reqs", "required").lower().removeprefix("cert_")
    if required not in ("none", "optional", "required"):
        raise ValueError("the URL's ssl_cert_reqs must be required, optional or none")
    is_unchecked = required == "none" or options.get("ssl_check_hostname", "").lower() in ("0", "f", "false", "n", "no")
    # By default, redis-py 5 does not check the host name.
    result: dict[str, str | int] = {**options, "ssl_cert_reqs": required, "ssl_check_hostname": not is_unchecked}
    if (version := options.get("ssl_min_version")) is not None:
        if version not in ("771", "772"):
            raise ValueError("the URL's ssl_min_version must be 771 for TLS 1.2, or 772 for TLS 1.3")
        result["ssl_min_version"] = int(version)
    return result


def parse_address(text: str, default_port: int) -> Address:
    match = re.fullmatch(r"(\[[^\]]+\]|[\w.-]+)(?::(\d+))?", text.strip())
    if not match or not 0 < (port := int(match[2] or default_port)) < 65536:
        raise ValueError("the URL's hosts must be HOST:PORT, separated by commas")
    return match[1].strip("[]"), port
