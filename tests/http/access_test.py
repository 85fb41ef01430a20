"""Tries every Redis command and every HTTP route as every kind of user, on every port and through every forwarding path.

The node supplies the lists of commands and routes. The expected rights come from docs/reference/redis-commands.md and
docs/operations/users.md."""
import base64
import contextlib
import itertools
import json
import pathlib
import random
import re
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, Node, free_port, main, run, wait_for
from support.redis_client import Client
from support.redis_grammar import COMMANDS, KEYS, STREAM_COMMANDS, STREAM_KEYS, documented_commands, generate

# The requests use the keyspace redis-0, and keys and channels that start with "own".
USERS = {
    "reader": "read",
    "writer": "write",
    "both": "read write",
    "own-keyspace": "read write keyspace=redis-0 keyspace=redis-1 keyspace=redis-2 keyspace=datacake.locks "
                    "keyspace=redis-functions keyspace=datacake.groups",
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
    "MSETEX": "1 own x",
    "DELEX,DIGEST,DUMP,PFADD,PFCOUNT,PFMERGE": "own",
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
    "AUTH,ECHO,CLIENT CAPA,CLIENT SETNAME,ACL GETUSER,ACL SETUSER,ACL DELUSER,CONFIG GET,LATENCY HISTORY": "x",
    "SENTINEL GET-MASTER-ADDR-BY-NAME,SENTINEL MASTER,SENTINEL REPLICAS,SENTINEL SENTINELS,SENTINEL SLAVES": "mymaster",
    "CLIENT CACHING,CLIENT NO-EVICT,CLIENT NO-TOUCH,CLIENT REPLY,CLIENT TRACKING": "ON",
    "CLIENT PAUSE,CLIENT UNBLOCK,SELECT": "0",
    "CLIENT BACKDATE": "2030-01-01T00:00:00.000Z+0000",
    "CLIENT KILL": "ID 999999",
    "CLIENT SETINFO": "LIB-NAME x",
    "COMMAND GETKEYS,COMMAND GETKEYSANDFLAGS": "GET x",
    "COMMAND DOCS,COMMAND INFO": "GET",
    "COMMAND LIST": "FILTERBY PATTERN get",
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
                      "CLIENT TRACKING", "CLIENT BACKDATE"}
PUBLIC_ROUTES = {"/", "/healthz", "/readyz", "/openapi.json", "/ui/{file}"}


def write_users(cluster: Cluster) -> str:
    users, password = cluster.dir / "users", cluster.dir / "password"
    password.touch(0o600)
    password.write_text(PASSWORD)
    for name, rights in USERS.items():
        result = run("user", str(users), name, *rights.split(), "--password", str(password))
        assert result.status == 0, result.err
    return str(users)


def start(cluster: Cluster, *flags: str) -> Node:
    return cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=cache",
                       "--users", write_users(cluster), *flags)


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


def log_in(node: Node | int | pathlib.Path, user: str) -> Client:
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
    if method != "GET" and re.search("redis-functions|datacake.groups", path):
        rights.add("admin")
    if method == "POST" and route.startswith(("/counters/", "/registers/")):
        rights.add("read")
    if route.startswith("/watch/") or (method, route) == ("POST", "/kv/{keyspace}"):
        return rights, "filtered"
    return rights, "keyspace" if route.endswith("{keyspace}") and "prefix=" not in path else "key"


def http_paths(method: str, route: str, keyspaces: tuple[str, ...]) -> list[str]:
    is_listing = method == "GET" and route.endswith("{keyspace}") and not route.startswith("/watch/")
    needs_ttl = method == "PATCH" and not route.startswith("/locks/")
    queries = ["", "?prefix=own"] if is_listing else ["?ttl=100" if needs_ttl else ""]
    return sorted({re.sub(r"{\w+}", "own", route.replace("{keyspace}", keyspace).replace("{id}", "9")) + query
                   for keyspace in keyspaces for query in queries})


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


def try_routes(node: Node, users: tuple[str, ...], keyspaces: tuple[str, ...], other: Node | None = None) -> list[str]:
    """Returns the failures. A route that accepts ?node= is also tried through the relay to the other node."""
    routes = [(method.upper(), route, "RelayTarget" in str(methods[method]))
              for route, methods in node.ask("GET", "/openapi.json").json()["paths"].items()
              for method in methods if method != "parameters"]
    assert routes and any(is_relayed for _, _, is_relayed in routes)
    failures = []
    for (method, route, is_relayed), user in itertools.product(routes, users):
        for path in http_paths(method, route, keyspaces) + ([f"{route}?node={other.id}"] if other and is_relayed else []):
            status = http_status(node, user, method, path)
            if route in PUBLIC_ROUTES or is_allowed(user, *http_requirements(method, route, path)):
                is_expected = status not in (401, 403, 405, 500)
            else:
                is_expected = status == (401 if user == ANONYMOUS else 403)
            if not is_expected:
                failures.append(f"{user}: {method} {path} on node {node.id}: unexpected status {status}")
    return failures


def test_every_http_route(cluster: Cluster) -> None:
    token = cluster.dir / "token"
    token.touch(0o600)
    token.write_text(TOKEN)
    node = start(cluster, "--http-token", str(token))
    wait_for("the acceptor", lambda: node.ask("PUT", "/acceptors", b'{"ids":[1]}', http_login("admin")).status == 200)
    failures = try_routes(node, (ANONYMOUS, TOKEN_HOLDER, *USERS), ("redis-0", "redis-functions", "datacake.groups"))
    assert not failures, "\n".join(failures)


# ---- All ports and forwarding paths ---------------------------------------------------------------------------------

# Each user has a key that it may read. The last three are ACL users, and two of them get new rules for each command.
RESTRICTED = {"reader": "own", "own-prefix": "own", "other-prefix": "other", "other-keys": "other", "only": "own",
              "without": "own"}
# These commands are tried alone, on a connection of their own.
NEEDS_CONNECTION = {*CHANGES_CONNECTION, "AUTH", "SELECT", "SYNC", "EXEC", "DISCARD", "READONLY", "REPLCONF"}
# These errors come before the check of the rights, and mean that the path cannot run the command.
UNAVAILABLE = re.compile("^MOVED |not allowed from script|Unknown Redis command|Unknown command")


def start_shards(cluster: Cluster) -> list[Node]:
    """Database 0 is sharded, database 1 is in the home group, and database 2 is a sharded keyspace with one replica."""
    users, login = write_users(cluster), ("--http-user", "admin", "--http-password", str(cluster.dir / "password"))
    for node_id in (1, 2, 3):
        port, socket = free_port(), cluster.dir / f"{node_id}.sock"
        node = Node(cluster, node_id, "--storage", "memory", "--users", users, "--redis", "127.0.0.1:0",
                    "--redis-cluster", str(port), "--redis-socket", str(socket), "--redis-db", "0=consistent,sharded",
                    "--redis-db", "1=consistent", "--redis-db", "2=cache")
        node.cluster_port, node.socket = port, socket
        cluster.nodes.append(node)
        node.start(wait=False)
    nodes = cluster.nodes
    wait_for("three replicas", lambda: all(node.is_ready() and node.ask("GET", "/status", headers=http_login("admin"))
                                           .json()["store"]["replicas"] == 3 for node in nodes))
    wait_for("the keyspace", lambda: nodes[0].run("keyspace", "create", "redis-2", "--shards", "6", "--replicas", "1",
                                                  *login).status == 0)
    admin = log_in(nodes[0].cluster_port, "admin")
    wait_for("a second shard", lambda: len(admin("CLUSTER", "SHARDS")) > 1)
    return nodes


def list_commands(admin: Client) -> dict[str, tuple[list[str], bool]]:
    """Returns an example of each command and subcommand, and whether it uses data. Keys fill missing arguments."""
    examples = {}
    for name, arity, _, _, _, _, categories, *_ in (row for command in admin("COMMAND") for row in command[9] or [command]):
        words = example(name.decode().upper().replace("|", " "))
        uses_data = bool({b"@read", b"@write", b"@scripting", b"@keyspace"} & set(categories))
        examples[name.decode()] = words + ["own"] * (abs(arity) - len(words)), uses_data
    return examples


def verdict_of(*replies: object) -> str:
    """Returns "denied", "allowed" or "unavailable". A reply may be the array of EXEC, or an error in JSON."""
    flat = [item for reply in replies for item in (reply if isinstance(reply, list) else [reply])]
    errors = [str(item["error"] if isinstance(item, dict) else item) for item in flat
              if isinstance(item, RuntimeError) or (isinstance(item, dict) and "error" in item)]
    if any("NOPERM" in error for error in errors):
        return "denied"
    return "unavailable" if any(UNAVAILABLE.search(error) for error in errors) else "allowed"


def forms_of(user: str, words: list[str]) -> dict[str, list[list[str]]]:
    """The first command of a form prepares the others. Only the leader checks a command behind another in a pipeline."""
    return {"alone": [["AUTH", user, PASSWORD], words], "pipelined": [["EXISTS", RESTRICTED[user]], words],
            "MULTI": [["MULTI"], words, ["EXEC"]], "script": [["EVAL", "return redis.pcall(unpack(ARGV))", "0", *words]]}


def try_connections(connections: dict[str, Client], words: list[str]) -> dict[tuple[str, str], str]:
    """Returns the verdict for each user and path."""
    forms = [(user, *form) for user in RESTRICTED for form in forms_of(user, words).items()]
    request = "".join(f"*{len(command)}\r\n" + "".join(f"${len(word.encode())}\r\n{word}\r\n" for word in command)
                      for _, _, commands in forms for command in commands).encode()
    verdicts = {}
    for client in connections.values():
        client.file.write(request)
        client.file.flush()
    for (path, client), (user, form, commands) in itertools.product(connections.items(), forms):
        replies = [client.read() for _ in commands]
        verdicts[user, f"{path}, {form}"] = verdict_of(*replies[form != "script":])
    return verdicts


def try_over_http(node: Node, db: int, user: str, words: list[str]) -> str:
    answer = node.ask("POST", f"/redis/{db}", json.dumps({"commands": [words]}), http_login(user))
    return verdict_of(*answer.json()["replies"]) if answer.status == 200 else "unavailable"


def test_all_paths_give_a_command_the_same_verdict(cluster: Cluster) -> None:
    """Of two nodes, at least one forwards a command to the leader or the replica of its key."""
    nodes, failures, seen = start_shards(cluster), [], set()
    admin = log_in(nodes[0], "admin")
    ports = {"Redis port": nodes[0], "Cluster port": nodes[1].cluster_port, "socket": nodes[2].socket}
    local = {name: log_in(port, "admin") for name, port in ports.items()}
    connections = local | {"another Cluster port": log_in(nodes[0].cluster_port, "admin")}
    for node, db in itertools.product(nodes[:2], (1, 2)):
        client = connections[f"database {db} of node {node.id}"] = log_in(node, "admin")
        assert client("SELECT", db) == b"OK"
    for user, patterns in ("other-keys", "other*"), ("only", "*"), ("without", "*"):
        assert admin("ACL", "SETUSER", user, "on", f">{PASSWORD}", f"~{patterns}", f"&{patterns}", "+@all") == b"OK"
    for name, (words, uses_data) in list_commands(admin).items():
        assert admin("ACL", "SETUSER", "only", "-@all", "+exists", "+multi", "+exec", "+eval", f"+{name}") == b"OK"
        assert admin("ACL", "SETUSER", "without", "+@all", f"-{name}") == b"OK"
        expected = {user: "allowed" if admin("ACL", "DRYRUN", user, *words) == b"OK" else "denied"
                    for user in RESTRICTED}
        assert expected["only"] == "allowed", name
        assert expected["without"] == "denied" or name in ("auth", "hello", "quit", "reset"), name
        if NEEDS_CONNECTION & {words[0], " ".join(words[:2])}:
            verdicts = {(user, path): verdict_of(log_in(port, user)(*words))
                        for user in RESTRICTED for path, port in ports.items()
                        if words[0] != "SYNC" or expected[user] == "denied"}  # SYNC replies with a snapshot.
        else:
            verdicts = try_connections(connections if uses_data else local, words)
        for db, user in enumerate(("own-prefix", "other-prefix", "reader")):  # ACL users cannot log in over HTTP.
            verdicts[user, "HTTP"] = try_over_http(nodes[db], db, user, words)
        seen |= {(path, verdict) for (_, path), verdict in verdicts.items()}
        failures += [f"{user}: {' '.join(words)}: {verdict} on {path}" for (user, path), verdict in verdicts.items()
                     if verdict not in (expected[user], "unavailable")]
    assert not failures, "\n".join(failures)
    assert all((path, verdict) in seen for path, _ in seen for verdict in ("allowed", "denied"))


def test_all_nodes_give_a_route_the_same_verdict(cluster: Cluster) -> None:
    first, second, _ = start_shards(cluster)
    users = "reader", "writer", "other-keyspace", "own-prefix", "other-prefix"
    failures = try_routes(first, users, ("redis-0", "redis-2"), second) + try_routes(second, users, ("redis-2",), first)
    assert not failures, "\n".join(failures)


sys.exit(main(globals()))
