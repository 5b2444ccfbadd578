"""Failures in ops/drills/libraries that the library causes, and that it also has on Redis in the same situation."""

from lib.library_programs import Result


def known_limit(result: Result) -> str:
    """Returns the cause of the failure, or an empty string if it is not a known one."""
    if result.mode != "cluster":
        return ""
    match result.library, result.scenario, result.phase:
        case ("lettuce", "scan", "down") | ("spring", "cache-clear", "down") if result.server == "redis":
            return "a command for all primaries also goes to the failed one"
        # PublishSubscribeService.reattachPubSub(int) subscribes with a null codec. It runs when a slot moves between
        # two primaries: after resharding on Redis, and also after a failover on Weir.
        case "redisson", "sharded-topic", "down" | "returned" if result.server != "redis" and "delivery" in result.failure:
            return "Redisson can lose a sharded subscription when its slot moves to another primary"
        case "vertx", "keys", _ if result.server == "six-shards" and "number of keys" in result.failure:
            return "Vert.x repeats a primary's keys for each of its slot ranges"
    return ""
