#!/usr/bin/env python3
"""A differential test of counters, maps, sets and sorted sets. Usage: interfaces_test.py BIN_DIR [SEED [STEPS]]

The test sends random operations to one keyspace through the Redis port, the HTTP API and the C API. It compares each
reply with a sequential model. After each operation it reads the key through all interfaces and compares these reads
too, so an operation that fails must change nothing.

Node 1 is a `datacake serve` process. Node 2 is interfaces/driver.c, which calls the C API. Both nodes have a Redis
port. Every write uses the consistency level `all`, so no operations are concurrent. TTLs are compared in whole days,
and no TTL runs out during the test. The default seed is CAKE_TEST_SEED, or else 1.
"""
import collections
import dataclasses
import datetime
import json
import math
import os
import pathlib
import random
import subprocess
import sys
import time
from typing import ClassVar

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Answer, Node, run_test, wait_for
from support.redis_client import Client

STEPS = 500
KEYSPACE = "redis-0"
KINDS = ("counter", "map", "set", "sorted")
KEYS = ("k", "k1", "other")  # One key is a prefix of another key.
ELEMENTS = ("a", "ab", "long" * 127)  # A long name is stored in another format.
INT_MIN, INT_MAX = -2**63, 2**63 - 1
DAY_S = 86400
TTL_MAX_S = 36525 * DAY_S

# Each interface translates its replies to these outcomes, or to a value.
OK, MISSING, INVALID, OVERFLOW, WRONG_TYPE = "<ok>", "<missing>", "<invalid>", "<overflow>", "<wrong type>"

# The value of a TTL change is a number of seconds, or None to remove the TTL.
Operation = collections.namedtuple("Operation", "action kind key element value")


# ---- the model ------------------------------------------------------------------------------------------------------

@dataclasses.dataclass
class Key:
    """The state of one key. A Redis number is the sum of a document, which SET writes, and a counter."""
    kind: str | None = None
    document: int | None = None
    counter: int | None = None
    elements: dict = dataclasses.field(default_factory=dict)
    element_days: dict = dataclasses.field(default_factory=dict)
    days: int | None = None
    # Only is_left_out reads these two members. The element name None stands for the counter.
    written: set = dataclasses.field(default_factory=set)  # These elements were put, and not only incremented.
    increments: dict = dataclasses.field(default_factory=dict)  # These are the increments since the last overwrite.

    @property
    def number(self):
        return (self.document or 0) + (self.counter or 0)

    @property
    def is_empty(self):
        return self.document is None and self.counter is None and not self.elements

    @property
    def ranking(self):
        return sorted(self.elements.items(), key=lambda item: (item[1], item[0]))

    def has(self, kind):
        """Returns whether HTTP and C see a counter or collection of this kind."""
        return self.kind == kind and (self.counter is not None or bool(self.elements))

    def delete(self):
        self.__init__()


def fits(number):
    return INT_MIN <= number <= INT_MAX


def is_integer(text):
    return text.lstrip("-").isdigit()


def to_days(ttl_s):
    return round(ttl_s / DAY_S) if ttl_s else None


def apply(key, op, via):
    """Changes the key as the operation does through the interface `via`, and returns the expected reply."""
    if op.action in ("expire", "expire_element"):
        reply = expire_by_redis(key, op.value) if via == "redis" else expire(key, op, via)
    elif op.action == "clear":
        reply = clear(key, op.kind, via)
    elif isinstance(op.value, float) and math.isnan(op.value):
        reply = INVALID
    elif via == "redis" and (op.action, op.kind) == ("put", "counter"):
        key.delete()  # SET replaces a value of any type.
        key.kind, key.document, reply = "counter", op.value, OK
    elif key.kind not in (None, op.kind):
        # HTTP and C reject only the writes that would give the key a second type.
        reply = WRONG_TYPE if via == "redis" else {"get": MISSING, "remove": OK}.get(op.action, INVALID)
    else:
        key.kind = op.kind
        reply = apply_to_counter(key, op, via) if op.kind == "counter" else apply_to_element(key, op, via)
    if key.is_empty:
        key.delete()  # The type and the TTL disappear with the content.
    return reply


def clear(key, kind, via):
    if via == "redis":
        existed = not key.is_empty
        key.delete()
        return int(existed)
    if key.kind == kind:
        key.counter, key.elements, key.increments = None, {}, {}
    return OK


def expire_by_redis(key, ttl_s):
    if ttl_s is not None and not fits(ttl_s * 1000):
        return INVALID
    if key.is_empty or (ttl_s is None and key.days is None):
        return 0
    if ttl_s is not None and ttl_s <= 0:
        key.delete()
    else:
        key.days = to_days(ttl_s and min(ttl_s, TTL_MAX_S))
    return 1


def expire(key, op, via):
    """A TTL of 0 removes the TTL in C, and is invalid over HTTP."""
    if op.value is not None and not (1 if via == "http" else 0) <= op.value <= TTL_MAX_S:
        return INVALID
    if not key.has(op.kind) or (op.action == "expire_element" and op.element not in key.elements):
        return MISSING
    if op.action == "expire":
        key.days = to_days(op.value)
    else:
        key.element_days[op.element] = to_days(op.value)
    return OK


def apply_to_counter(key, op, via):
    """Redis clients see the sum. The counter functions of HTTP and C see the counter without the document."""
    if op.action == "get":
        if via == "redis":
            return MISSING if key.is_empty else key.number
        return MISSING if key.counter is None else key.counter
    if op.action == "put":
        if not fits((key.document or 0) + op.value):
            return OVERFLOW
        key.counter, key.increments = op.value, {}
        if key.document is None:  # Otherwise the TTL belongs to the document, which stays.
            key.days = None
        return OK
    if not fits(key.number + op.value):
        return OVERFLOW
    key.counter = (key.counter or 0) + op.value
    key.increments.setdefault(None, []).append(op.value)
    return key.number if via == "redis" else key.counter


def apply_to_element(key, op, via):
    existed = op.element in key.elements
    if op.action == "get":
        return key.elements.get(op.element, MISSING)
    if op.action == "add":
        return add_to_element(key, op)
    key.element_days.pop(op.element, None)
    key.increments.pop(op.element, None)
    if op.action == "put":
        key.elements[op.element] = op.value
        key.written.add(op.element)
        return int(not existed) if via == "redis" else OK
    key.elements.pop(op.element, None)
    key.written.discard(op.element)
    return int(existed) if via == "redis" else OK


def add_to_element(key, op):
    """Models HINCRBY and ZINCRBY."""
    if op.kind == "sorted":
        key.elements[op.element] = key.elements.get(op.element, 0.0) + op.value
        return key.elements[op.element]
    text = key.elements.get(op.element, "0")
    if not is_integer(text):
        return INVALID
    if not fits(total := int(text) + op.value):
        return OVERFLOW
    key.elements[op.element] = str(total)
    key.increments.setdefault(op.element, []).append(op.value)
    return total


def expected_by_redis(key):
    if key.kind is None:
        return None
    value = key.number if key.kind == "counter" else key.ranking if key.kind == "sorted" else key.elements
    return key.kind, value, key.days, len(key.elements)


def expected_by_kind(key):
    """Returns what HTTP and C read when they ask for the key's document and for each kind."""
    view = {}
    if key.kind == "counter":
        view["sum"] = key.number, key.days
    if key.counter is not None:
        view["counter"] = key.counter, key.days
    if key.elements:
        view[key.kind] = {name: (value, key.element_days.get(name)) for name, value in key.elements.items()}, key.days
    if key.kind == "sorted":
        view["ranking"] = key.ranking
    return view


# ---- the interfaces -------------------------------------------------------------------------------------------------

def parse_value(kind, text):
    return {"counter": int, "sorted": float}.get(kind, str)(text)


def days_until(unix_s):
    return round((unix_s - time.time()) / DAY_S) if unix_s else None


def groups(words, size):
    return list(zip(*[iter(words)] * size, strict=True))


class Redis:
    via = "redis"
    COMMANDS: ClassVar = {
        "counter": {"put": "SET", "add": "INCRBY", "get": "GET"},
        "map": {"put": "HSET", "add": "HINCRBY", "get": "HGET", "remove": "HDEL"},
        "set": {"put": "SADD", "get": "SISMEMBER", "remove": "SREM"},
        "sorted": {"put": "ZADD", "add": "ZINCRBY", "get": "ZSCORE", "remove": "ZREM"},
    }
    ERRORS: ClassVar = {"WRONGTYPE": WRONG_TYPE, "overflow": OVERFLOW, "not an integer": INVALID,
                        "not a valid float": INVALID, "invalid expire time": INVALID}

    def __init__(self, node):
        self.name, self.client = f"Redis on node {node.id}", Client(node)

    def words(self, op):
        if op.action == "clear":
            return "DEL", op.key
        if op.action == "expire":
            return ("PERSIST", op.key) if op.value is None else ("EXPIRE", op.key, op.value)
        arguments = (op.value, op.element) if op.kind == "sorted" else (op.element, op.value)
        return self.COMMANDS[op.kind][op.action], op.key, *(word for word in arguments if word not in (None, ""))

    def run(self, op):
        reply = self.client(*self.words(op))
        if isinstance(reply, RuntimeError):
            return next((outcome for text, outcome in self.ERRORS.items() if text in str(reply)), reply)
        if (op.action, op.kind) == ("get", "set"):
            return {0: MISSING, 1: ""}[reply]
        if isinstance(reply, bytes):
            return OK if reply == b"OK" else parse_value(op.kind, reply.decode())
        return MISSING if reply is None else reply

    def texts(self, *words):
        return [word.decode() for word in self.client(*words)]

    def read(self, key):
        kind, ttl_s = self.client("TYPE", key), self.client("TTL", key)
        days = None if ttl_s == -1 else round(ttl_s / DAY_S)
        if kind == b"string":
            return "counter", int(self.client("GET", key)), days, 0
        if kind == b"hash":
            return "map", dict(groups(self.texts("HGETALL", key), 2)), days, self.client("HLEN", key)
        if kind == b"set":
            return "set", dict.fromkeys(self.texts("SMEMBERS", key), ""), days, self.client("SCARD", key)
        if kind == b"zset":
            scored = groups(self.texts("ZRANGE", key, 0, -1, "WITHSCORES"), 2)
            return "sorted", [(name, float(score)) for name, score in scored], days, self.client("ZCARD", key)
        return None if (kind, ttl_s) == (b"none", -2) else (kind, ttl_s)

    def keys(self):
        return sorted(self.texts("KEYS", "*"))


class Http:
    via, name = "http", "HTTP on node 1"
    ROOTS: ClassVar = {"counter": "counters", "map": "maps", "set": "sets", "sorted": "sorted"}
    METHODS: ClassVar = {"put": "PUT", "add": "POST", "get": "GET", "remove": "DELETE", "clear": "DELETE",
                         "expire": "PATCH", "expire_element": "PATCH"}
    ERRORS: ClassVar = {(400, "invalid_argument"): INVALID, (404, "not_found"): MISSING, (413, "too_large"): OVERFLOW}

    def __init__(self, node):
        self.connection = node.client()

    def ask(self, method, path, body=""):
        self.connection.request(method, path, body.encode())
        return Answer(self.connection.getresponse())

    def words(self, op):
        method = self.METHODS[op.action]
        path = f"/{self.ROOTS[op.kind]}/{KEYSPACE}/{op.key}" + (f"/{op.element}" if op.element else "")
        if method != "GET":
            path += "?consistency=all"
        if method == "POST":
            path += f"&add={op.value}"
        if method == "PATCH":
            path += f"&ttl={'none' if op.value is None else op.value}"
        return method, path, str(op.value) if method == "PUT" else ""

    def run(self, op):
        answer = self.ask(*self.words(op))
        if answer.status != 200:
            return self.ERRORS.get((answer.status, answer.code), answer.body)
        if op.action not in ("get", "add"):
            return OK
        return answer.json()["value"] if op.kind == "counter" else parse_value(op.kind, answer.body.decode())

    def lines(self, path):
        answer = self.ask("GET", path)
        assert answer.status == 200, (path, answer.body)
        return [json.loads(line) for line in answer.body.splitlines()]

    @staticmethod
    def days(line):
        text = line.get("expires")
        return text and days_until(datetime.datetime.strptime(text, "%Y-%m-%dT%H:%M:%S.%f%z").timestamp())

    def read(self, key):
        view = {}
        if (answer := self.ask("GET", f"/kv/{KEYSPACE}/{key}")).status != 404:
            view["sum"] = int(answer.body), to_days(int(answer.headers.get("X-Datacake-TTL", 0)))
        if (answer := self.ask("GET", f"/counters/{KEYSPACE}/{key}")).status != 404:
            view["counter"] = answer.json()["value"], self.days(answer.json())
        for kind in KINDS[1:]:
            elements, days = {}, None
            for line in self.lines(f"/{self.ROOTS[kind]}/{KEYSPACE}?values=1&prefix={key}"):
                name = line.get("field", line.get("member"))
                if line[kind] == key and name is None:
                    days = self.days(line)
                elif line[kind] == key:
                    elements[name] = parse_value(kind, line.get("value", line.get("score", ""))), self.days(line)
            if elements or days is not None:
                view[kind] = elements, days
        if ranking := self.lines(f"/sorted/{KEYSPACE}/{key}"):
            view["ranking"] = [(line["key"], float(line["score"])) for line in ranking]
        return view

    def keys(self):
        return {kind: [line["key"] for line in self.lines(f"/{root}/{KEYSPACE}")] for kind, root in self.ROOTS.items()}


class Driver(Node):
    """Node 2 and the C API. As a member of cluster.nodes, the driver is stopped with the cluster."""
    via, name = "c", "C on node 2"
    ERRORS: ClassVar = {"CAKE_EINVAL": INVALID, "CAKE_ENOTFOUND": MISSING, "CAKE_ETOOBIG": OVERFLOW}

    def __init__(self, cluster, seed):
        super().__init__(cluster, 2)
        self.dir.mkdir()
        program = os.path.join(os.path.dirname(DATACAKE), "interfaces-driver")
        with open(self.dir / "log", "ab") as log:
            self.process = subprocess.Popen([program, cluster.id, f"127.0.0.1:{seed.listen}"], stdin=subprocess.PIPE,
                                            stdout=subprocess.PIPE, stderr=log, env=ENVIRONMENT, text=True)
        cluster.nodes.insert(0, self)

    def stop(self):
        self.process.communicate(timeout=PATIENCE_S)
        assert self.process.returncode == 0, f"the driver exited with status {self.process.returncode}"

    def call(self, action, kind, key="-", element="-", value="-"):
        """Returns the results as a list of words, or the error."""
        print(action, kind, key, element, value, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        assert line, "the driver has exited"
        *results, status = line[:-1].split(" ")
        return results if status == "ok" else self.ERRORS.get(status, status)

    def words(self, op):
        value = op.value
        if op.action in ("expire", "expire_element"):
            value = min((value or 0) * 1000, INT_MAX)  # The driver reads a negative TTL as a huge unsigned number.
        return op.action, op.kind, op.key, op.element or "-", "-" if value in (None, "") else value

    def run(self, op):
        reply = self.call(*self.words(op))
        return reply if isinstance(reply, str) else parse_value(op.kind, reply[0]) if reply else OK

    def read(self, key):
        def days(word):
            return days_until(int(word) / 1000)

        view = {}
        if (reply := self.call("sum", "counter", key)) != MISSING:
            view["sum"] = int(reply[0]), days(reply[1])
        for kind in KINDS:
            if kind == "counter":
                reply = self.call("get", kind, key)
                value = {} if reply == MISSING else int(reply[0])
            else:
                value = {name: (parse_value(kind, text), days(expires))
                         for name, text, expires in groups(self.call("scan", kind, key), 3)}
                assert self.call("size", kind, key) == [str(len(value))], f"the size differs from the scan {value}"
            expires = self.call("expires", kind, key)
            if value != {} or expires != MISSING:
                view[kind] = value, MISSING if expires == MISSING else days(expires[0])
        if ranking := groups(self.call("range", "sorted", key), 2):
            view["ranking"] = [(name, float(score)) for name, score in ranking]
        return view

    def keys(self):
        return {kind: self.call("list", kind) for kind in KINDS}


# ---- random operations ----------------------------------------------------------------------------------------------

INTEGERS = (0, 1, 2, -1, -7, 100, INT_MAX, INT_MAX - 1, INT_MIN, INT_MIN + 1)
SCORES = (0.0, 1.0, 1.0, -2.5, 0.25, 1e6, math.inf, -math.inf, math.nan)  # Sums of these scores are exact.
TTLS_S = (None, None, 10 * DAY_S, 10 * DAY_S, 500 * DAY_S, 500 * DAY_S, TTL_MAX_S, TTL_MAX_S + 1, INT_MAX, 0, -1)


def draw(rng, model, via):
    """Returns an operation that the interface offers. Most operations fit the type of their key."""
    key = rng.choice(KEYS)
    kind = model[key].kind if model[key].kind and rng.random() < 0.8 else rng.choice(KINDS)
    weights = {"put": 3 if kind == "counter" else 7, "get": 2, "clear": 1.5, "expire": 4}
    if kind == "counter" or (via == "redis" and kind != "set"):
        weights["add"] = 7
    if kind != "counter":
        weights |= {"remove": 4, "expire_element": 0 if via == "redis" else 2}
    action = rng.choices(list(weights), list(weights.values()))[0]
    # In the database mode data, increments require a short name and an integer amount.
    names = ELEMENTS[:-1] if action == "add" else ELEMENTS
    element = None if kind == "counter" or action in ("clear", "expire") else rng.choice(names)
    if action in ("expire", "expire_element"):
        value = rng.choice(TTLS_S)
    elif action not in ("put", "add"):
        value = None
    elif (action, kind) == ("add", "sorted"):
        value = rng.choice((0, 1, -3, 1000))
    elif (action, kind) == ("put", "map"):
        value = str(rng.choice(INTEGERS + ("text", "other")))
    else:
        value = "" if kind == "set" else rng.choice(SCORES if kind == "sorted" else INTEGERS)
    return Operation(action, kind, key, element, value)


def is_left_out(key, op):
    """Returns whether the operation would reach a known problem. Remove a case here when the problem is fixed."""
    if key.kind != op.kind:
        return False
    if op.action == "expire_element":
        # HTTP and C can read an element that only increments have created, but a TTL change does not find it.
        return op.element in key.elements and op.element not in key.written
    if op.action != "add" or op.kind == "sorted":
        return False
    # An increment fails although the result fits, if the counter alone or the share of one writer would overflow.
    before = str(key.number) if op.kind == "counter" else key.elements.get(op.element, "0")
    same_sign = sum(by for by in key.increments.get(op.element, []) if by * op.value > 0)
    parts_fit = fits(same_sign + op.value) and fits((key.counter or 0) + op.value)
    return is_integer(before) and fits(int(before) + op.value) and not parts_fit


def check(what, actual, expected):
    assert actual == expected, f"{what}\n     got {actual}\nexpected {expected}"


def check_key(interfaces, model, key):
    for interface in interfaces:
        expected = expected_by_redis if interface.via == "redis" else expected_by_kind
        check(f"{interface.name} reads {key}", interface.read(key), expected(model[key]))


def check_keyspace(interfaces, model):
    by_kind = {kind: [key for key in KEYS if model[key].has(kind)] for kind in KINDS}
    for interface in interfaces:
        expected = [key for key in KEYS if model[key].kind] if interface.via == "redis" else by_kind
        check(f"{interface.name} lists the keys", interface.keys(), expected)
    for key in KEYS:
        check_key(interfaces, model, key)


def start(cluster):
    node = cluster.add("--redis", "127.0.0.1:0", "--redis-db", "0=data,level=all")
    driver = Driver(cluster, node)
    driver.keys()  # The driver replies once it has joined.
    wait_for("two replicas", lambda: node.status()["store"]["replicas"] == 2 and node.is_ready())
    return [Redis(node), Redis(driver), Http(node), driver]


def compare(cluster, seed, steps):
    interfaces, rng = start(cluster), random.Random(seed)
    model = {key: Key() for key in KEYS}
    history = {key: [] for key in KEYS}
    for step in range(1, steps + 1):
        interface = rng.choices(interfaces, (1, 1, 2, 2))[0]
        op = draw(rng, model, interface.via)
        while is_left_out(model[op.key], op):
            op = draw(rng, model, interface.via)
        history[op.key].append(f"{step:6} {interface.name:16} {' '.join(map(str, interface.words(op)))}")
        try:
            check("the reply differs", interface.run(op), apply(model[op.key], op, interface.via))
            check_key(interfaces, model, op.key)
            if step % 20 == 0 or step == steps:
                check_keyspace(interfaces, model)
        except Exception as error:
            recent = "\n".join(history[op.key][-20:])
            raise AssertionError(f"seed {seed}, step {step}. The last operations on {op.key}:\n{recent}") from error


def main():
    seed = int(sys.argv[2]) if len(sys.argv) > 2 else int(os.environ.get("CAKE_TEST_SEED") or 1)
    steps = int(sys.argv[3]) if len(sys.argv) > 3 else STEPS
    print(f"seed {seed}. To replay: tests/redis/interfaces_test.py {sys.argv[1]} {seed} {steps}", flush=True)
    text, passed = run_test("interfaces", lambda cluster: compare(cluster, seed, steps))
    print(text.replace(ELEMENTS[-1], "LONG_NAME"))
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
