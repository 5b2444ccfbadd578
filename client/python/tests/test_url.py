"""Parsing URLs."""

import pytest
from weir_queue._url import parse_url


def test_hosts_and_paths() -> None:
    url = parse_url("redis://a,[::1]:9/15")
    assert (url.seeds, url.database, url.master, url.tls) == ([("a", 6379), ("::1", 9)], 15, None, None)
    assert parse_url("redis+sentinel://a").master == "mymaster"
    url = parse_url("redis+sentinel://a/main/2")
    assert (url.seeds, url.database, url.master) == ([("a", 26379)], 2, "main")


@pytest.mark.parametrize(
    ("text", "same"),
    [
        ("redis://u:p@s/s?x=1@a", "redis://u:p%40s%2Fs%3Fx%3D1@a"),
        ("redis://a:1?username=u&password=p@b&db=3", "redis://u:p%40b@a:1/3"),
        ("redis://u:p@a/1?db=2&password=other", "redis://u:p@a/2"),
        ("redis://a?socket_timeout=0.1&decode_responses=True&protocol=3", "redis://a"),
        ("rediss://a?ssl_cert_reqs=CERT_NONE", "rediss://a?ssl_cert_reqs=none&ssl_check_hostname=False"),
        ("rediss://a", "rediss://a?ssl_cert_reqs=required&ssl_check_hostname=True"),
    ],
)
def test_equivalent_urls(text: str, same: str) -> None:
    assert parse_url(text) == parse_url(same)


@pytest.mark.parametrize(
    ("text", "part"),
    [
        ("http://secret", "must be redis://"),
        ("redis://a:secret", "HOST:PORT"),
        ("redis://a/secret", "path"),
        ("redis://a?db=16", "db must"),
        ("redis://a?secret=1", "unknown parameter"),
        ("redis://a?ssl_password=secret", "need rediss://"),
        ("rediss://a?ssl_ca_certs=secret", "not a file"),
        ("rediss://a?ssl_ca_path=secret", "not a directory"),
        ("rediss://a?ssl_cert_reqs=secret", "ssl_cert_reqs must"),
        ("rediss://a?ssl_min_version=secret", "ssl_min_version must"),
    ],
)
def test_errors_repeat_no_part_of_the_url(text: str, part: str) -> None:
    with pytest.raises(ValueError, match=part) as caught:
        parse_url(text)
    assert "secret" not in str(caught.value)


def test_the_repr_has_no_password() -> None:
    assert "secret" not in repr(parse_url("rediss://:secret@a?ssl_password=secret"))
