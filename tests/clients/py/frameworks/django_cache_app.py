"""Django's Redis cache. An operation writes two keys and increments one, and is complete if both are read back at the end."""

import sys

import ledger
from django.conf import settings
from django.core.cache import cache

settings.configure(CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": ledger.URL}})


def write(job: int) -> None:
    cache.set_many({f"page:{job}": {"job": job}, f"hits:{job}": 0})
    cache.incr(f"hits:{job}")


def read_back(jobs: int) -> None:
    for job in range(jobs):
        found = cache.get_many([f"page:{job}", f"hits:{job}"])
        if found.get(f"page:{job}") == {"job": job}:
            for _ in range(found.get(f"hits:{job}", 0)):
                ledger.record("completed", job)


if __name__ == "__main__":
    match sys.argv[1]:
        case "produce":
            ledger.produce(write)
        case "inspect":
            read_back(int(sys.argv[2]))
