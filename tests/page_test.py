#!/usr/bin/env python3
"""The page as people use it, in a headless Chromium; where there is none, nothing is tested.
Usage: page_test.py BIN_DIR [NAME...]

The browser is told what to do by its DevTools protocol: messages of JSON, a zero byte after each, over the pipes that
it finds as descriptors 3 and 4."""
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys

from processes import PATIENCE_S, main, run, wait_for

CHROMIUM = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None)


class Browser:
    def __init__(self, cluster, node, width=1280):
        down, up = os.pipe(), os.pipe()

        def take_pipes():
            ends = [fcntl.fcntl(end, fcntl.F_DUPFD, 10) for end in (down[0], up[1])]
            os.dup2(ends[0], 3)
            os.dup2(ends[1], 4)
        self.process = subprocess.Popen(
            [CHROMIUM, "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run",
             "--remote-debugging-pipe", f"--user-data-dir={cluster.dir / 'browser'}", "about:blank"],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, preexec_fn=take_pipes, close_fds=False)
        os.close(down[0])
        os.close(up[1])
        self.sink, self.source = os.fdopen(down[1], "wb", 0), os.fdopen(up[0], "rb", 0)
        self.number, self.rest, self.session = 0, b"", {}
        pages = wait_for("a tab", lambda: [target for target in self.call("Target.getTargets")["targetInfos"]
                                           if target["type"] == "page"])
        attached = self.call("Target.attachToTarget", targetId=pages[0]["targetId"], flatten=True)
        self.session = {"sessionId": attached["sessionId"]}
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1,
                  mobile=width < 600)
        self.call("Page.navigate", url=f"http://127.0.0.1:{node.http}/")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.sink.close()  # which ends the browser
        self.source.close()
        self.process.wait(PATIENCE_S)

    def call(self, method, **parameters):
        self.number += 1
        message = {"id": self.number, "method": method, "params": parameters} | self.session
        self.sink.write(json.dumps(message).encode() + b"\0")
        while True:
            while b"\0" not in self.rest:
                piece = self.source.read(1 << 16)
                assert piece, "the browser has ended"
                self.rest += piece
            text, self.rest = self.rest.split(b"\0", 1)
            answer = json.loads(text)
            if answer.get("id") == self.number:
                assert "error" not in answer, answer
                return answer["result"]

    def run(self, script):
        result = self.call("Runtime.evaluate", expression=script, returnByValue=True)["result"]
        return result.get("value") if result.get("subtype") != "error" else None  # the page may not be there yet

    def wait(self, script):
        return wait_for(script, lambda: self.run(script))

    def press(self, key, text=""):
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, text=text if kind == "keyDown" else "",
                      windowsVirtualKeyCode={"Tab": 9, "Enter": 13, "ArrowDown": 40}[key])

    def wait_for_news(self):
        """Until the page has drawn the next state of the cluster."""
        before = self.wait("last && last.at")
        self.wait(f"last && last.at !== {before}")


def test_the_keyboard_reaches_everything(cluster):
    nodes = cluster.of(3)
    for i in range(150):
        assert nodes[0].put("books", f"{i:03}", f"value {i}", "none").status == 200
    with Browser(cluster, nodes[0]) as browser:
        browser.wait("document.querySelectorAll('.node a').length === 2 && $('space').value === 'books'")
        reached = []
        for _ in range(5):
            browser.press("Tab")
            browser.wait_for_news()  # which takes the focus from nobody
            reached.append(browser.run("document.activeElement.id || document.activeElement.textContent.slice(0, 20)"))
        assert reached == ["node 2", "node 3", "space", "prefix", "List"], reached
        browser.wait("$('keys').children.length === 100 && !$('more').disabled")  # without being asked
        browser.run("$('prefix').value = '0'")
        browser.press("Enter", "\r")
        browser.wait("listing.prefix === '0' && $('keys').children.length === 100 && !$('more').disabled")
        browser.run("$('prefix').value = ''")
        browser.press("Enter", "\r")
        browser.wait("listing.prefix === '' && $('keys').children.length === 100 && !$('more').disabled")
        for key in ("Tab", "Tab", "ArrowDown", "ArrowDown"):
            browser.press(key)
        browser.press("Enter", "\r")
        browser.wait("$('value').textContent === 'value 2'")
        browser.press("Tab")  # past the other keys
        assert browser.run("document.activeElement.id") == "value"
        browser.run("$('more').click(); $('more').click()")
        browser.wait("$('keys').children.length >= 150")
        browser.wait_for_news()
        assert browser.run("$('keys').children.length") == 150


def test_a_phone_shows_all_of_it(cluster):
    one, two = cluster.of(2)
    assert one.put("a keyspace whose name is longer than the screen of a phone is wide", "x", b"1", "all").status == 200
    with Browser(cluster, one, 360) as browser:
        browser.wait("$('space').value && document.querySelectorAll('.node').length === 2")
        assert browser.run("[innerWidth, document.documentElement.scrollWidth]") == [360, 360]
        two.kill()
        dead = browser.wait("document.querySelector('.node.dead')?.textContent")
        assert "last heard" in dead and "in sync" not in dead, dead


def test_names_keys_and_values_are_shown_as_they_are(cluster):
    node = cluster.add()
    script = "<script>document.title = 'x'</script>"
    documents = {"<b>bold</b>": (script.encode(), script), "half a letter": (b"\xe2\x82", "e2 82"), "k" * 511: (b"\0\xff", "00 ff"),
                 "two  spaces": (b"two  spaces", "two  spaces"), b"\xff" * 511: (b"", "")}
    for key, (value, _) in documents.items():
        assert node.put(" two  <i>spaces</i> ", key, value).status == 200
    with Browser(cluster, node, 360) as browser:
        browser.wait(f"$('keys').querySelectorAll('button').length === {len(documents)}")
        for i, (key, (value, shown)) in enumerate(documents.items()):
            browser.run(f"$('keys').children[{i}].firstChild.click()")
            browser.wait(f"$('chosen').textContent.endsWith('  {len(value)} bytes') && $('value').textContent === {json.dumps(shown)}")
            if isinstance(key, str):
                assert browser.run(f"$('keys').children[{i}].innerText") == key
        assert browser.run("[innerWidth, document.documentElement.scrollWidth]") == [360, 360]


def test_counters_and_collections_are_shown_as_what_they_are(cluster):
    node = cluster.add("--storage", "memory")
    for i in range(250):
        assert node.ask("PUT", f"/sets/site/many%00/{i:03}").status == 200
    for path, value in (("maps/site/ada/city", b"London"), ("maps/site/ada/name", b"Ada"), ("sorted/site/best/ada", b"2"),
                        ("sorted/site/best/bob", b"12.5"), ("counters/site/visits", b"7"), ("kv/site/x", b"plain")):
        assert node.ask("PUT", "/" + path, value).status == 200
    assert node.ask("DELETE", "/maps/site/gone").status == 200
    with Browser(cluster, node) as browser:
        labels = ["x", "ada map", "many\0 set", "best sorted set", "visits counter"]
        browser.wait(f"[...$('keys').children].map(item => item.textContent).join() === {json.dumps(','.join(labels))}")
        for i, shown in enumerate(("plain", "city: London\nname: Ada", None, "bob: 12.5\nada: 2", "7")):
            browser.run(f"$('keys').children[{i}].firstChild.click()")
            browser.wait(f"$('value').textContent === {json.dumps(shown)}" if shown else
                         "$('value').textContent.split('\\n').length === 250")


def test_the_keys_of_a_node_that_is_gone(cluster):
    node = cluster.add()
    for key in "ab":
        assert node.put("books", key, b"of " + key.encode()).status == 200
    with Browser(cluster, node) as browser:
        browser.wait("$('keys').children.length === 2")
        browser.run("$('keys').children[0].firstChild.click()")
        browser.wait("$('value').textContent === 'of a'")
        node.kill()
        browser.run("$('keys').children[1].firstChild.click()")
        browser.wait("$('chosen').textContent.startsWith('b') && $('value').textContent.includes('does not respond')")
        browser.run("$('browse').requestSubmit()")
        browser.wait("!$('keys').children.length && $('value').textContent.includes('does not respond')")


def test_a_node_that_hangs_or_takes_no_writes_is_not_live(cluster):
    one, two = cluster.of(2)
    with Browser(cluster, one) as browser:
        browser.wait("$('state').textContent === 'live' && $('state').className === 'good'")
        one.pause()
        try:
            browser.wait("$('state').textContent === 'the node does not respond' && $('state').className === 'bad'")
        finally:
            one.process.send_signal(signal.SIGCONT)
        browser.wait("$('state').textContent === 'live' && $('state').className === 'good'")
        two.kill()
        browser.wait("$('state').textContent.startsWith('not ready') && $('state').className === 'bad'")


def test_a_document_is_not_shown_beside_the_keys_of_another_keyspace(cluster):
    node = cluster.add()
    for space in ("books", "cups"):
        assert node.put(space, "a", b"of " + space.encode()).status == 200
    with Browser(cluster, node) as browser:
        browser.wait("$('space').value === 'books' && $('keys').querySelectorAll('button').length === 1")
        browser.run("$('keys').children[0].firstChild.click()")
        browser.wait("$('value').textContent === 'of books'")
        browser.run("$('space').value = 'cups'; $('space').onchange()")
        assert browser.run("[$('keys').childElementCount, $('chosen').textContent, $('value').textContent]") == [0, "", ""]
        browser.wait("$('keys').querySelectorAll('button').length === 1")
        # Nor does one that was asked for before the list, and comes after it.
        browser.run("$('keys').children[0].firstChild.click(); $('space').value = 'books'; $('space').onchange()")
        browser.wait("$('keys').querySelectorAll('button').length === 1")
        browser.wait_for_news()
        assert browser.run("$('value').textContent") == ""


def test_the_page_asks_for_the_token_or_a_password(cluster):
    token = cluster.dir / "token"
    token.write_text("s3cret\n")
    password = run("user", str(cluster.dir / "users"), "anna", "read").out.decode().strip()
    node = cluster.add("--http-token", str(token), "--users", str(cluster.dir / "users"))
    with Browser(cluster, node) as browser:
        browser.wait("!$('login').hidden")
        browser.run("$('token').value = 's3cret\\u200b'; $('login').requestSubmit()")
        browser.wait("$('state').textContent === 'live' && $('login').hidden")
        browser.run(f"$('user').value = 'anna'; $('token').value = '{password}'; $('login').requestSubmit()")
        browser.run("ask('/kv/a/b', {method: 'DELETE'}).then(answer => window.told = answer.status); 0")
        browser.wait("window.told === 403")


if CHROMIUM is None:
    print("no Chromium here: the page is not tested")
    sys.exit(0)
sys.exit(main(globals()))
