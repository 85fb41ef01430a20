"""A request body uses at most ten times its size in memory, whether it is accepted or refused.
Usage: request_memory_test.py BIN_DIR [NAME...]"""
# ctest: no-asan no-tsan: the sanitizers keep freed memory, and app-json_view runs the parser under them
import functools
import gzip
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main
from support.memory import MIB, check_growth, measure, start_node

SIZE = 2 * MIB
WORD_COUNTS = {"redis_many_words": 200000, "redis_empty_words": 700000}
WORD_BYTES = 60  # A running command may use this much further memory for each argument.
NDJSON = {"Content-Type": "application/x-ndjson"}


def repeat(item, size=SIZE):
    return b",".join([item] * (size // (len(item) + 1)))


def numbered(pattern, count):
    return b",".join(pattern % i for i in range(count))


def document(value):
    return b'{"key":"k","value":%b}' % value


def redis_dump(kind, value):
    return b'{"db":0,"key":"k","ttl":-1,"type":"%b","value":%b}' % (kind, value)


TREE = b"[%b]" % repeat(b"{}")
BINARY = b'"%b"' % (b"\xff" * SIZE)
ESCAPES = b'"%b"' % (b"a\\n" * (SIZE // 3))
EXISTS = b'{"commands":[["EXISTS",%b]]}'
PUT, FAILED = b'"put":1,', b'"failed":1,'

# Each case has a path, a body, the expected status, and a part of the expected response.
CASES = {
    "redis_too_many_commands": ("/redis/0", b'{"commands":%b}' % TREE, 400, b"at most 10000"),
    "redis_numbers_as_words": ("/redis/0", b'{"commands":[[%b]]}' % repeat(b"0"), 400, b"commands[0]"),
    "redis_last_word_invalid": ("/redis/0", b'{"commands":[[%b,0]]}' % repeat(b'""'), 400, b"commands[0]"),
    "redis_truncated": ("/redis/0", b'{"commands":%b' % TREE, 400, b"JSON object"),
    "redis_duplicate_names": ("/redis/0", b"{%b}" % repeat(b'"":0'), 400, b"JSON object"),
    "redis_most_commands": ("/redis/0", b'{"commands":[%b]}' % numbered(b'["SET","k","%0200d"]', 10000), 200, b"OK"),
    "redis_many_words": ("/redis/0", EXISTS % numbered(b'"k:%d"', WORD_COUNTS["redis_many_words"]), 200, b"[0]"),
    "redis_empty_words": ("/redis/0", EXISTS % b",".join([b'""'] * WORD_COUNTS["redis_empty_words"]), 200, b"[0]"),
    "redis_long_word": ("/redis/0", b'{"commands":[["SET","k",%b]]}' % ESCAPES, 200, b"OK"),
    "transaction_too_many_steps": ("/consistent/db", b'{"then":%b}' % TREE, 400, b"at most 10000"),
    "transaction_tree_as_value": ("/consistent/db", b'{"then":[{"put":"k","value":%b}]}' % TREE, 400, b"then[0]"),
    "transaction_at_its_limits": ("/consistent/db", b'{"if":[%b],"then":[%b]}' % (
        numbered(b'{"key":"%d","exists":false}', 10000), numbered(b'{"put":"%d","value":"v"}', 10000)), 200, b"9999"),
    "transaction_long_value": ("/consistent/db", b'{"then":[{"put":"k","value":%b}]}' % ESCAPES, 200, b"version"),
    "bulk_tree_as_value": ("/kv/docs", document(TREE), 200, PUT),
    "bulk_small_tree_as_value": ("/kv/docs", document(b"[%b]" % repeat(b"{}", MIB // 2)), 200, PUT),
    "bulk_many_names": ("/kv/docs", document(b"{%b}" % numbered(b'"%x":0', 200000)), 200, PUT),
    "bulk_duplicate_names": ("/kv/docs", document(b"{%b}" % repeat(b'"":0')), 200, FAILED),
    "bulk_tree_as_key": ("/kv/docs", b'{"key":%b}' % TREE, 200, FAILED),
    "bulk_truncated": ("/kv/docs", document(TREE)[:-1], 200, FAILED),
    "bulk_tiny_documents": ("/kv/docs", b"[%b]" % repeat(document(b"0"), MIB), 200, b'"failed":0'),
    "bulk_consistent": ("/kv/db", document(TREE), 200, PUT),
    "bulk_etcd": ("/kv/docs", b'{"header":{"cluster_id":1},"kvs":[{"key":"aw==","x":%b}]}' % TREE, 200, PUT),
    "bulk_consul": ("/kv/docs", b'[{"key":"k","flags":0,"value":%b}]' % TREE, 200, FAILED),
    "bulk_redis_dump_binary": ("/kv/docs", redis_dump(b"string", BINARY), 200, PUT),
    "bulk_redis_dump_tree": ("/kv/docs", redis_dump(b"set", b"[%b]" % TREE), 200, FAILED),
    "operation": ("/cluster/forget", TREE, 413, b"4096"),
    "group_operation": ("/groups/drain", TREE, 413, b"4096"),
    "largest_operation": ("/cluster/forget", b"[%b]" % repeat(b"{}", 4090), 400, b"error"),
}


def check_case(name, cluster):
    path, body, status, text = CASES[name]
    node = start_node(cluster)
    answer, growth = measure(node, lambda: node.ask("POST", path, body))
    assert answer.status == status and text in answer.body, (answer.status, answer.body[:300])
    check_growth(name, growth, len(body), WORD_BYTES * WORD_COUNTS.get(name, 0))


def test_compressed_bulk_counts_with_its_longest_line(cluster):
    node, line = start_node(cluster), b'{"key":%b}\n' % TREE
    answer, growth = measure(node, lambda: node.ask("POST", "/kv/docs", gzip.compress(line * 4), NDJSON))
    assert answer.json()["failed"] == 4
    check_growth("compressed_bulk", growth, len(line))


if __name__ == "__main__":
    sys.exit(main({**globals(), **{f"test_{name}": functools.partial(check_case, name) for name in CASES}}))
