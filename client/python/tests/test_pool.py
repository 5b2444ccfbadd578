"""The pool of idle sockets."""

from weir_queue._socket import IDLE_SECONDS_MAX, Endpoint, Pool
from weir_queue._url import parse_url


def test_a_socket_that_a_firewall_may_have_forgotten_is_not_reused() -> None:
    url, pool, user = parse_url("redis://weir.invalid"), Pool(), object()
    endpoint = Endpoint(url.seeds[0], url, is_sentinel=False)
    pool.put(socket := pool.take(endpoint, user), user)
    assert pool.take(endpoint, user) is socket
    pool.put(socket, user)
    pool.idle_since[socket] -= IDLE_SECONDS_MAX
    assert pool.take(endpoint, user) is not socket
