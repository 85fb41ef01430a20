"""The usage patterns of scripts/soak.

A pattern returns the commands of its operation number n, and all of these commands go to one node. TTLs, trimming or
eviction bound the live data. Most names are used only briefly, so anything that a dead key leaves behind accumulates.
"""
import random
from collections.abc import Callable

Command = tuple[str | int, ...]
Pattern = Callable[[int], list[Command]]

TTL_S = 3
COLLECTIONS = 10
MAX_ITEMS = 50
CACHE_VALUE_BYTES = 1000


def recent(n: int) -> int:
    """Returns the number of one of the last 100 operations."""
    return max(0, n - random.randrange(100))


def sessions(n: int) -> list[Command]:
    """Creates a hash with a TTL and reads a recent one. Every fourth operation deletes a recent hash."""
    key = f"session:{n}"
    return [("HSET", key, "user", n, "token", "t" * 64, "cart", "c" * 100), ("EXPIRE", key, TTL_S),
            ("HGETALL" if n % 4 else "DEL", f"session:{recent(n)}")]


def strings(n: int) -> list[Command]:
    """Sets a string with a TTL and reads a recent one. Every fourth operation deletes a recent string."""
    return [("SET", f"string:{n}", "v" * 200, "EX", TTL_S), ("GET" if n % 4 else "DEL", f"string:{recent(n)}")]


def rate_limiters(n: int) -> list[Command]:
    """Alternates between a request counter that expires and a counter of failed logins that is deleted."""
    if n % 2:
        key = f"requests:{recent(n) // 10}"
        return [("INCR", key), ("EXPIRE", key, TTL_S)]
    return [("INCR", f"failed-logins:{n}"), ("DEL", f"failed-logins:{n}")]


def leaderboards(n: int) -> list[Command]:
    """Adds to a score, reads the top ten and trims the board. Points grow, so new players displace old players."""
    key = f"board:{random.randrange(COLLECTIONS)}"
    return [("ZINCRBY", key, n, f"player:{recent(n) // 5}"), ("ZREVRANGE", key, 0, 9, "WITHSCORES"),
            ("ZREMRANGEBYRANK", key, 0, -MAX_ITEMS - 1)]


def capped_lists(n: int) -> list[Command]:
    """Pushes an item, trims the list and reads the newest ten items."""
    key = f"feed:{random.randrange(COLLECTIONS)}"
    return [("LPUSH", key, f"{n:0100}"), ("LTRIM", key, 0, MAX_ITEMS - 1), ("LRANGE", key, 0, 9)]


def mixed(n: int) -> list[Command]:
    """Takes turns with all of the patterns above."""
    patterns = sessions, strings, rate_limiters, leaderboards, capped_lists
    return patterns[n % len(patterns)](n // len(patterns))


def cache(n: int) -> list[Command]:
    """Sets a string without a TTL and reads a recent one. Only eviction removes keys."""
    return [("SET", f"page:{n}", "v" * CACHE_VALUE_BYTES), ("GET", f"page:{recent(n)}")]


def cache_size_mib(rate: int) -> int:
    """Returns a memory limit that the cache pattern reaches in about five seconds, well within the warm-up."""
    return max(1, 5 * (rate // 2) * CACHE_VALUE_BYTES // 2**20)


PATTERNS: dict[str, Pattern] = {"sessions": sessions, "strings": strings, "rate-limiters": rate_limiters,
                                "leaderboards": leaderboards, "capped-lists": capped_lists, "mixed": mixed,
                                "cache": cache}
