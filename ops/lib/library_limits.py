"""Expected failures in the drills of client libraries: bugs that a library also has on Redis, and Weir's documented limits."""

from lib.library_programs import Result

ONE_PORT = ("one-port", "six-shards")


def known_limit(result: Result) -> str:
    """Returns the cause of the failure, or an empty string if it is not a known one."""
    if result.mode != "cluster":
        return ""
    match result.library, result.scenario, result.phase:
        case ("lettuce", "scan", "down") | ("spring", "cache-clear", "down") if result.server == "redis":
            return "a command for all primaries also goes to the failed one"
        # Lettuce reloads the topology at most every 5 s. See "Replica ports" in docs/replica-reads.md.
        case ("lettuce", "scan", "returned") | ("spring", "cache-clear", "returned") if (
            result.server != "redis" and ("number of keys" in result.failure or "after clear" in result.failure)
        ):
            return "with an outdated topology, a scan of Weir misses a shard whose leader has moved"
        # PublishSubscribeService.reattachPubSub(int) subscribes with a null codec. It runs when a slot moves between
        # two primaries: after resharding on Redis, and also after a failover on Weir.
        case "redisson", "sharded-topic", "down" | "returned" if result.server != "redis" and "delivery" in result.failure:
            return "Redisson can lose a sharded subscription when its slot moves to another primary"
        case "vertx", "keys", _ if result.server in ONE_PORT and "number of keys" in result.failure:
            return "Vert.x repeats a primary's keys for each of its rows in CLUSTER SLOTS"
        case "go-redis" | "go-redis-newest", "each-shard", _ if result.server in ONE_PORT and "visited" in result.failure:
            return "without replica ports, ForEachShard visits a node as a primary and again as a replica"
    return ""


def frozen_limit(client: str, fault: str) -> str:
    """Returns why the client stays with a frozen node, as it does on Redis, or an empty string if it must recover."""
    match client, fault:
        case "ioredis" | "ioredis-replica", "freeze" | "freeze-first":
            return "by default, ioredis has no timeout and does not listen to the sentinels"
        case "lettuce" | "spring", "freeze" | "freeze-first":
            return "Lettuce keeps a connection whose commands time out"
        case "predis" | "phpredis", "freeze" | "freeze-first":
            return "PHP waits for default_socket_timeout, which is 60 s"
        case "redis-py" | "redis-py-replica" | "go-redis" | "go-redis-newest", "freeze":
            return "the writer recovers, but an existing subscriber stays on its silent connection"
        case "go-redis" | "go-redis-newest", "freeze-first":
            return "the writer recovers, but an existing subscriber stays on its silent connection"
        case "node-redis" | "redis-py" | "redis-py-replica" | "vertx" | "rueidis" | "valkey-go", "freeze-first":
            return "the client keeps waiting for the frozen sentinel"
    return ""


def claim_seconds(client: str) -> int:
    """Returns how long the client leaves a message pending if the node failed before its delivery was sent."""
    # Watermill's defaults: a MaxIdleTime of 60 s, checked every 5 s.
    return 65 if client == "watermill" else 0
