#!/usr/bin/env python3
"""Uses the web UI in a headless Chromium, as an operator would. Without Chromium, nothing is tested.
Usage: page_test.py BIN_DIR [NAME...]"""
import json
import signal
import sys

from support.browser import CHROMIUM, Chromium, Tab
from processes import free_port, main, run, wait_for

MARKUP = "<img src=x onerror=\"document.title='hacked'\">"
MODES = ("consistent", "data", "cache", "strong")


def redis_flags(*modes):
    return ["--storage", "memory", "--redis", f"127.0.0.1:{free_port()}",
            *(f"--redis-db={number}={mode}" for number, mode in enumerate(modes))]


def redis(node, db, *words):
    return node.ask("POST", f"/redis/{db}", json.dumps({"commands": [words]})).json()["replies"][0]


def choose_acceptors(node):
    wait_for("acceptors", lambda: node.ask("PUT", "/acceptors", '{"ids": []}').status == 200)


def create_key(browser, type_name, **fields):
    browser.click("New key")
    browser.submit("Create", type=type_name, **fields)
    browser.see(fields["key"], ".detail h2")


def open_source(browser, source):
    browser.fill(source=source)
    browser.wait("all('.list-footer').some(footer => !footer.innerText.includes('Searching'))")


def test_the_map_of_the_shards_and_pausing(cluster):
    node = cluster.add(*redis_flags("consistent,sharded"))
    with Tab(chromium) as browser:
        browser.open(node.http)
        browser.click("Shards")
        browser.wait("all('.buckets title').some(title => title.textContent === 'Shard 1: slots 0 to 16383')")
        browser.click("Pause moves")
        browser.see("Paused", ".badge")
        assert node.ask("GET", "/cluster/shards").json()["paused"]
        assert node.ask("POST", "/cluster/keyspaces", '{"name": "orders", "shards": 2, "replicas": 1}').status == 200
        browser.see("Keyspace orders")
        browser.see("2 shards", ".badge")
        browser.wait("all('th').some(heading => heading.textContent === 'Moves')")


def test_the_health_follows_the_cluster(cluster):
    one, two, three = (cluster.add(*redis_flags("consistent")) for _ in range(3))
    cluster.wait_whole()
    with Tab(chromium) as browser:
        browser.open(one.http)
        browser.see("3 of 3", ".tile")
        browser.see("Healthy", ".health.ok")
        browser.click("Groups")
        browser.see("datacake.redis", "td")
        browser.see("Node", "[data-heading=Leader]")
        browser.click("Nodes")
        browser.click("Verify this node")
        browser.submit("Verify")
        browser.see("No damage was found")

        three.stop()  # A node that says goodbye counts as down sooner than one that is killed.
        browser.wait("!all('.health.ok').length && control('Remove node 3') !== undefined")
        two.kill()
        browser.click("Remove node 3")
        browser.fill(confirmation="2")
        browser.click("Remove node")
        browser.see("Type 3 to confirm", ".notice")
        assert one.status()["store"]["replicas"] == 3
        browser.submit("Remove node", confirmation="3")
        wait_for("the removal", lambda: one.status()["store"]["replicas"] == 2)
        browser.click("Overview")
        browser.see("Critical", ".health.critical")
        browser.see("Node 2", ".findings")
    one.kill()  # Without a majority, a graceful stop takes several seconds.


def test_the_page_is_not_green_while_its_node_hangs(cluster):
    node = cluster.add("--storage", "memory")
    with Tab(chromium) as browser:
        browser.open(node.http, "nodes")
        browser.see("Up", ".badge.ok")
        node.pause()
        try:
            browser.see("This node does not respond", ".health.critical")
            assert browser.run("all('.ok').length") == 0
        finally:
            node.process.send_signal(signal.SIGCONT)
        browser.see("Up", ".badge.ok")


def edit_every_redis_type(browser, node, db):
    create_key(browser, "hash", key="h", id="f", value="1", ttl="500")
    browser.click("Edit f")
    browser.submit("Save", value=MARKUP)
    browser.see(MARKUP, ".detail td")
    assert redis(node, db, "HGET", "h", "f") == MARKUP and redis(node, db, "TTL", "h") > 0
    browser.click("Set TTL")
    browser.submit("Save", ttl="")
    assert redis(node, db, "TTL", "h") == -1
    create_key(browser, "list", key="l", value="same")
    for value in ("other", "same"):
        browser.click("Add item")
        browser.submit("Save", value=value)
    browser.click("Delete 2")
    browser.submit("Delete")
    assert redis(node, db, "LRANGE", "l", "0", "-1") == ["same", "other"]
    create_key(browser, "zset", key="z", id="ada", value="1.5")
    browser.click("Edit ada")
    browser.submit("Save", value="2.5")
    assert redis(node, db, "ZSCORE", "z", "ada") == "2.5"
    create_key(browser, "set", key="s", id="ada")
    assert redis(node, db, "SMEMBERS", "s") == ["ada"]
    browser.click("Delete")
    browser.submit("Delete")
    assert redis(node, db, "EXISTS", "s") == 0


def edit_against_another_writer(browser, write, read):
    browser.click("Edit")
    browser.fill(value="17")
    write("23")
    browser.click("Save")
    browser.see("Someone else has changed this value")
    assert browser.run("all('[name=value], [name=theirs]').map(field => field.value)") == ["17", "23"]
    assert read() == "23"
    browser.submit("Overwrite")
    assert read() == "17"


def edit_redis_string(browser, node, db):
    create_key(browser, "string", key="k", value="1", ttl="500")
    browser.see("k", ".keys code")
    edit_against_another_writer(browser, lambda value: redis(node, db, "SET", "k", value, "KEEPTTL"),
                                lambda: redis(node, db, "GET", "k"))
    assert redis(node, db, "TTL", "k") > 0
    browser.click("New key")
    browser.fill(key="k")
    browser.click("Create")
    browser.see("already exists")
    browser.submit("Cancel")


def edit_single_value(browser, node, type_name, path):
    is_counter = type_name == "counter"

    def read():
        response = node.ask("GET", path)
        return str(response.json()["value"]) if is_counter else response.body.decode()

    create_key(browser, type_name, key=type_name, value="1", ttl="500")
    browser.see("Expires in", ".detail")
    write_path = path if is_counter else f"{path}?ttl=500"
    edit_against_another_writer(browser, lambda value: node.ask("PUT", write_path, value), read)
    assert is_counter or "X-Datacake-TTL" in node.ask("GET", path).headers


def test_redis_keys_in_every_mode(cluster):
    node = cluster.add(*redis_flags(*MODES))
    choose_acceptors(node)
    with Tab(chromium) as browser:
        browser.open(node.http, "keys")
        for db, mode in enumerate(MODES):
            open_source(browser, f"db:{db}")
            edit_redis_string(browser, node, db)
            if mode in ("consistent", "data"):
                edit_every_redis_type(browser, node, db)

        redis(node, 0, "SET", {"base64": "/wBc"}, {"base64": "DQr/"})
        open_source(browser, "db:0")
        browser.click(r"\xff\x00\\")
        browser.see(r"\x0d\x0a\xff", ".value")
        browser.click("Edit")
        browser.submit("Save", value=r"\x00\xfe")
        assert redis(node, 0, "GET", {"base64": "/wBc"}) == {"base64": "AP4="}
        redis(node, 0, "HSETEX", "h", "EX", "500", "FIELDS", "1", "long", "x" * 300 + "the end")
        browser.click("h")
        browser.click("Show all")
        browser.see("the end", ".value")
        browser.click("Edit long")
        redis(node, 0, "HEXPIRE", "h", "9000", "FIELDS", "1", "long")
        browser.submit("Save", value="short")
        assert redis(node, 0, "HTTL", "h", "FIELDS", "1", "long")[0] > 500
        redis(node, 0, "SET", "user[1]?\\:a", "v")
        browser.fill(search="user[1]?\\")
        browser.click("Search")
        browser.see("user[1]?\\:a", ".keys code")
        create_key(browser, "stream", key="x", value='{"item": "book"}')
        browser.see('{"item": "book"}', ".detail td")

        redis(node, 0, "CONFIG", "SET", "slowlog-log-slower-than", "0")
        redis(node, 0, "ECHO", MARKUP)
        browser.click("Slow log")
        browser.see(MARKUP, "td")


def test_keyspaces_and_locks_on_a_phone_and_by_keyboard(cluster):
    node = cluster.add("--storage", "memory")
    choose_acceptors(node)
    space = f"{MARKUP} is a name that is wider than the screen of a phone"
    lines = "".join(json.dumps({"key": f"{i:03}", "value": f"value {i}"}) + "\n" for i in range(150))
    assert node.ask("POST", "/kv/books", lines).status == 200
    assert node.put(space, "k" * 511, MARKUP).status == 200
    assert node.ask("POST", "/locks/nightly?lease=600", MARKUP).status == 200

    def assert_fits():
        assert browser.run("[innerWidth, document.documentElement.scrollWidth]") == [360, 360]
        assert browser.run("document.images.length") == 1  # Only the logo is an image.

    with Tab(chromium, 360) as browser:
        browser.open(node.http, "keys?source=keyspace:books")
        browser.see("100 keys so far")
        wait_for("the focus in the list",
                 lambda: browser.press("Tab") or browser.run("!!document.activeElement.closest('.keys')"))
        for key in ("ArrowDown", "ArrowDown", "Enter"):
            browser.press(key)
        browser.see("value 2", ".value")
        browser.press("Tab")
        assert browser.run("document.activeElement.textContent") == "Load more"
        browser.press("Enter")
        browser.see("150 keys")
        browser.fill(search="14")
        browser.click("Search")
        browser.see("10 keys")

        for type_name, root in (("document", "kv"), ("register", "registers"), ("counter", "counters")):
            edit_single_value(browser, node, type_name, f"/{root}/books/{type_name}")
        for type_name, root in (("map", "maps"), ("zset", "sorted")):
            create_key(browser, type_name, key=type_name, id="a/b", value="1", ttl="500")
            browser.see("Expires in", ".detail")
            browser.click("Edit a/b")
            browser.submit("Save", value="2.5")
            assert node.ask("GET", f"/{root}/books/{type_name}/a%2Fb").body == b"2.5"
            assert_fits()

        open_source(browser, f"keyspace:{space}")
        browser.click("k" * 511)
        browser.see(MARKUP, ".value")
        assert_fits()
        for view, text in (("Overview", "1 of 1"), ("Nodes", "This node"), ("Groups", "No groups"),
                           ("Shards", "No sharded databases"), ("Locks", MARKUP)):
            browser.click(view)
            browser.see(text, "#view")
            assert_fits()
        browser.click("Release nightly")
        browser.submit("Release")
        browser.see("No locks are held")


def test_users_see_what_their_rights_allow(cluster):
    users, token = cluster.dir / "users", cluster.dir / "token"
    token.write_text("s3cret\n")
    password = run("user", str(users), "anna", "read", "prefix=cart:").out.decode().strip()
    node = cluster.add("--http-token", str(token), "--users", str(users), *redis_flags("data"))
    commands = json.dumps({"commands": [["MSET", "cart:1", "mug", "secret", "x"]]})
    assert node.ask("POST", "/redis/0", commands, {"Authorization": "Bearer s3cret"}).status == 200
    with Tab(chromium) as browser:
        browser.open(node.http)
        browser.fill(user="anna", secret="wrong")
        browser.click("Sign in")
        browser.see("password or token is wrong")
        browser.submit("Sign in", secret=password)
        browser.click("cart:1")
        browser.see("mug", ".value")
        assert not any(map(browser.has_control, ("secret", "Edit", "Delete", "New key", "Nodes", "Slow log")))
        browser.fill(search="s")
        browser.click("Search")
        browser.see("NOPERM")
        browser.click("Sign out")
        browser.submit("Sign in", secret="s3cret\u200b")
        browser.click("Slow log")
        browser.see("Slow commands")


if CHROMIUM is None:
    print("Chromium is not installed, so the web UI is not tested")
    sys.exit(0)
with Chromium() as chromium:
    sys.exit(main(globals()))
