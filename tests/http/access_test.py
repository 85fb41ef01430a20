"""Tries every Redis command and every HTTP route as every kind of user.

The node supplies the lists of commands and routes. The expected rights come from docs/reference/redis-commands.md and
docs/operations/users.md."""
import base64
import contextlib
import itertools
import pathlib
import random
import re
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, Node, main, run, wait_for
from support.redis_client import Client
from support.redis_grammar import COMMANDS, KEYS, STREAM_COMMANDS, STREAM_KEYS, documented_commands, generate

# The requests use the keyspace redis-0, and keys and channels that start with "own".
USERS = {
    "reader": "read",
    "writer": "write",
    "both": "read write",
    "own-keyspace": "read write keyspace=redis-0 keyspace=datacake.locks keyspace=redis-functions",
    "other-keyspace": "read write keyspace=other",
    "own-prefix": "read write prefix=own",
    "other-prefix": "read write prefix=other",
    "admin": "admin",
}
ANONYMOUS = "anonymous"
TOKEN_HOLDER = "token"  # Only the HTTP API accepts tokens.
PASSWORD = "a-password-for-tests"
TOKEN = "a-token-for-tests-that-is-long-enough"

# These arguments are for the commands that redis_grammar.py does not generate, or whose rights depend on options.
ARGUMENTS = {name: arguments for names, arguments in {
    "SET,PUBLISH,SPUBLISH": "own x",
    "KEYS,PSUBSCRIBE": "own*",
    "DUMP,PFADD,PFCOUNT,PFMERGE": "own",
    "MOVE": "own 0",
    "RESTORE": "own 0 x",
    "SWAPDB": "0 0",
    "HEXPIRE,HEXPIREAT,HPEXPIRE,HPEXPIREAT": "own 1 FIELDS 1 x",
    "HEXPIRETIME,HPEXPIRETIME,HTTL,HPTTL,HPERSIST,HGETDEL,HGETEX": "own FIELDS 1 x",
    "HSETEX": "own FIELDS 1 x x",
    "SCAN": "0 MATCH own*",
    "OBJECT": "ENCODING own",
    "CLUSTER": "INFO",
    "SUBSCRIBE,SSUBSCRIBE,WATCH,MEMORY USAGE": "own",
    "AUTH,ECHO,CLIENT SETNAME,ACL GETUSER,ACL SETUSER,ACL DELUSER,CONFIG GET,LATENCY HISTORY": "x",
    "SENTINEL GET-MASTER-ADDR-BY-NAME,SENTINEL MASTER,SENTINEL REPLICAS,SENTINEL SENTINELS,SENTINEL SLAVES": "mymaster",
    "CLIENT CACHING,CLIENT NO-EVICT,CLIENT NO-TOUCH,CLIENT REPLY,CLIENT TRACKING": "ON",
    "CLIENT PAUSE,CLIENT UNBLOCK,SELECT": "0",
    "CLIENT KILL": "ID 999999",
    "CLIENT SETINFO": "LIB-NAME x",
    "COMMAND GETKEYS,COMMAND GETKEYSANDFLAGS": "GET x",
    "ACL DRYRUN": "reader GET x",
    "CONFIG SET": "slowlog-max-len 10",
    "EVAL,EVAL_RO,EVALSHA,EVALSHA_RO,FCALL,FCALL_RO": "return 0",
    "FUNCTION,SCRIPT": "FLUSH",
    "HELLO": f"2 AUTH reader {PASSWORD}",
    "WAIT": "0 1",
    "WAITAOF": "0 0 1",
}.items() for name in names.split(",")}
SCOPES = {**dict.fromkeys(["DBSIZE", "RANDOMKEY", "SORT", "SORT_RO", "FLUSHDB", "SWAPDB"], "keyspace"),
          "FLUSHALL": "node", "SELECT": "filtered", "MEMORY PURGE": "nothing", "MEMORY STATS": "nothing",
          "MEMORY DOCTOR": "nothing", "MEMORY MALLOC-STATS": "nothing"}
CHANGES_CONNECTION = {"HELLO", "QUIT", "RESET", "MONITOR", "MULTI", "SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE", "WATCH",
                      "CLIENT TRACKING"}
PUBLIC_ROUTES = {"/", "/healthz", "/readyz", "/openapi.json", "/ui/{file}"}


def start(cluster: Cluster, *flags: str) -> Node:
    users, password = cluster.dir / "users", cluster.dir / "password"
    password.touch(0o600)
    password.write_text(PASSWORD)
    for name, rights in USERS.items():
        result = run("user", str(users), name, *rights.split(), "--password", str(password))
        assert result.status == 0, result.err
    return cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=cache", "--users", str(users),
                       *flags)


def is_allowed(user: str, rights: set[str], scope: str) -> bool:
    """The scope is the data that a request covers. With "filtered", the node checks each key of a keyspace itself."""
    excluded = {"nothing": list[str](),
                "filtered": ["other-keyspace"],
                "key": ["other-keyspace", "other-prefix"],
                "keyspace": ["other-keyspace", "other-prefix", "own-prefix"],
                "node": ["other-keyspace", "other-prefix", "own-prefix", "own-keyspace"]}[scope]
    if user in ("admin", TOKEN_HOLDER):
        return True
    return user in USERS and rights <= set(USERS[user].split()) and user not in excluded


def log_in(node: Node, user: str) -> Client:
    client = Client(node)
    assert user == ANONYMOUS or client("AUTH", user, PASSWORD) == b"OK"
    return client


def example(name: str) -> list[str]:
    if name in STREAM_COMMANDS:
        return ["own" + word if word in STREAM_KEYS else word for word in generate(random.Random(1), name, 0)]
    if name in ARGUMENTS or name not in COMMANDS:
        return f"{name} {ARGUMENTS.get(name, '')}".split()
    words = generate(random.Random(1), name, 0)
    if "timeout" in COMMANDS[name]:
        words[1 if COMMANDS[name].startswith("timeout") else -1] = "0.001"
    return ["own" + word if word in (*KEYS, "LEX", "GEO", "FOUND") else word for word in words]


def redis_outcome(reply: object) -> str:
    refusal = re.search("NOAUTH|NOPERM|wrong number of arg", str(reply)) if isinstance(reply, RuntimeError) else None
    return refusal[0] if refusal else "allowed"


def expected_redis_outcome(user: str, name: str, right: str) -> str:
    rights = set(re.findall("read|write|admin", right.partition("(")[0]))
    scope = SCOPES.get(name, "key" if rights else "nothing")
    if right == "no login" or is_allowed(user, rights, scope):
        return "allowed"
    return "NOAUTH" if user == ANONYMOUS else "NOPERM"


def try_command(client: Client, words: list[str]) -> set[str]:
    """Returns the outcomes of a command when sent directly and, if it uses data, in a script and in a transaction."""
    if words[0] not in COMMANDS:
        return {redis_outcome(client(*words))}
    for command in (words, ["EVAL", "return redis.pcall(unpack(ARGV))", "0", *words], ["MULTI"], words, ["DISCARD"]):
        client.send(*command)
    client.file.flush()
    direct, scripted, _, queued, _ = (redis_outcome(client.read()) for _ in range(5))
    return {direct, scripted, queued}


def test_every_redis_command(cluster: Cluster) -> None:
    node, commands, failures = start(cluster), documented_commands(), []
    admin = log_in(node, "admin")
    listed = {name.decode().upper().partition("|")[0] for name in admin("COMMAND", "LIST")}
    rows = [row for command in admin("COMMAND") for row in (command, *command[9])]
    for_admins = {name.decode().upper().replace("|", " ") for name, _, flags, *_ in rows if b"admin" in flags}
    assert for_admins & set(commands) == {name for name, (_, right) in commands.items() if right == "admin"}
    documented = {name.split()[0] for name in commands}
    if listed != documented:
        failures.append(f"COMMAND LIST and the manual differ in {listed ^ documented}")
    for user in (ANONYMOUS, *USERS):
        client = log_in(node, user)
        for name, (_, right) in commands.items():
            words, expected = example(name), expected_redis_outcome(user, name, right)
            connection = log_in(node, user) if name in CHANGES_CONNECTION else client
            if user == ANONYMOUS:  # Before the login, more than 10 arguments are a protocol error.
                outcomes = {redis_outcome(connection(*words[:10]))}
            else:
                outcomes = try_command(connection, words)
            if user != ANONYMOUS:
                outcomes.add("allowed" if admin("ACL", "DRYRUN", user, *words) == b"OK" else "NOPERM")
            if outcomes != {expected}:
                failures.append(f"{user}: {' '.join(words)}: {outcomes} instead of {expected}")
    assert not failures, "\n".join(failures)


def test_every_key_and_option_of_a_redis_command_is_checked(cluster: Cluster) -> None:
    node = start(cluster)
    client, writer = log_in(node, "own-prefix"), log_in(node, "writer")
    for words in map(example, [*COMMANDS, *STREAM_COMMANDS]):
        for i in (i for i, word in enumerate(words) if word.startswith("own")):
            assert try_command(client, [*words[:i], "other", *words[i + 1:]]) == {"NOPERM"}, (words, i)
    for option in ("NX", "XX", "GET", "IFEQ x"):
        assert try_command(writer, f"SET own x {option}".split()) == {"NOPERM"}, option
    assert writer("SET", "own", "x", "EX", 100) == b"OK"
    for user, target in (("own-prefix", "other"), ("reader", "own")):
        assert try_command(log_in(node, user), f"GEORADIUS own 0 0 1 m STORE {target}".split()) == {"NOPERM"}, user


def test_only_an_admin_writes_functions_through_a_database(cluster: Cluster) -> None:
    node = start(cluster, "--redis-db", "1=cache,keyspace=redis-functions")
    for user, expected in (("both", "NOPERM"), ("own-keyspace", "NOPERM"), ("admin", "allowed")):
        client = log_in(node, user)
        assert client("FUNCTION", "LIST") == []
        assert client("SELECT", 1) == b"OK"
        for command in ("SET own x", "DEL own", "FLUSHDB"):
            assert try_command(client, command.split()) == {expected}, (user, command)
        assert client("SELECT", 0) == b"OK" and redis_outcome(client("FLUSHALL")) == expected, user


def test_failed_redis_logins_are_logged(cluster: Cluster) -> None:
    node = start(cluster)
    client, log = Client(node), node.dir / "log"
    assert "WRONGPASS" in str(client("AUTH", "admin", "mistyped"))
    assert "WRONGPASS" in str(client("HELLO", 2, "AUTH", "nobody", "mistyped"))
    wait_for("the warning", lambda: "failed logins on the Redis port: 1, the last one from 127." in log.read_text())
    assert "mistyped" not in log.read_text()
    assert b"acl_access_denied_auth:2\r\n" in log_in(node, "admin")("INFO", "stats")


def http_requirements(method: str, route: str, path: str) -> tuple[set[str], str]:
    """Returns the rights that a request requires, and its scope."""
    rights = {"read" if method == "GET" else "write"}
    if route in ("/kv", "/session", "/redis/{database}"):  # The Redis port checks each command of the last route.
        return {"read"}, "nothing"
    if route == "/backup":
        return {"admin"}, "node"
    if (method, route) == ("POST", "/consistent/{keyspace}"):
        return set(), "filtered"
    if "{keyspace}" not in route and not route.startswith("/locks/"):
        return rights if method == "GET" else {"admin"}, "node"
    if method != "GET" and "redis-functions" in path:
        rights.add("admin")
    if method == "POST" and route.startswith(("/counters/", "/registers/")):
        rights.add("read")
    if route.startswith("/watch/") or (method, route) == ("POST", "/kv/{keyspace}"):
        return rights, "filtered"
    return rights, "keyspace" if route.endswith("{keyspace}") and "prefix=" not in path else "key"


def http_paths(method: str, route: str) -> list[str]:
    is_listing = method == "GET" and route.endswith("{keyspace}") and not route.startswith("/watch/")
    needs_ttl = method == "PATCH" and not route.startswith("/locks/")
    queries = ["", "?prefix=own"] if is_listing else ["?ttl=100" if needs_ttl else ""]
    return sorted({re.sub(r"{\w+}", "own", route.replace("{keyspace}", keyspace).replace("{id}", "9")) + query
                   for keyspace in ("redis-0", "redis-functions") for query in queries})


def http_login(user: str) -> dict[str, str]:
    if user == TOKEN_HOLDER:
        return {"Authorization": f"Bearer {TOKEN}"}
    credentials = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
    return {} if user == ANONYMOUS else {"Authorization": f"Basic {credentials}"}


def http_status(node: Node, user: str, method: str, path: str) -> int:
    """The body is not read, because event streams never finish."""
    with contextlib.closing(node.client()) as connection:
        connection.request(method, path, headers=http_login(user))
        return connection.getresponse().status


def test_every_http_route(cluster: Cluster) -> None:
    token = cluster.dir / "token"
    token.touch(0o600)
    token.write_text(TOKEN)
    node, failures = start(cluster, "--http-token", str(token)), []
    routes = [(method.upper(), route) for route, methods in node.ask("GET", "/openapi.json").json()["paths"].items()
              for method in methods if method != "parameters"]
    assert routes
    wait_for("the acceptor", lambda: node.ask("PUT", "/acceptors", b'{"ids":[1]}', http_login("admin")).status == 200)
    for (method, route), user in itertools.product(routes, (ANONYMOUS, TOKEN_HOLDER, *USERS)):
        for path in http_paths(method, route):
            status = http_status(node, user, method, path)
            if route in PUBLIC_ROUTES or is_allowed(user, *http_requirements(method, route, path)):
                is_expected = status not in (401, 403, 405, 500)
            else:
                is_expected = status == (401 if user == ANONYMOUS else 403)
            if not is_expected:
                failures.append(f"{user}: {method} {path}: unexpected status {status}")
    assert not failures, "\n".join(failures)


sys.exit(main(globals()))
