"""Drives a headless Chromium through its DevTools protocol: JSON messages, each followed by a zero byte, over the pipes
that the browser finds as descriptors 3 and 4."""
import base64
import collections
import json
import os
import select
import shutil
import subprocess
import tempfile
import threading
from typing import Any, Self

from support.servers import PATIENCE_S, wait_for

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
FLAGS = ["--headless", "--disable-gpu", "--disable-quic", "--disable-dev-shm-usage", "--no-first-run", "--disable-sync",
         "--disable-background-networking", "--disable-component-update", "--disable-extensions",
         "--remote-debugging-pipe", *(["--no-sandbox"] if os.geteuid() == 0 else [])]
KEY_CODES = {"Tab": 9, "Enter": 13, "Escape": 27, "ArrowDown": 40}

# The scripts of a test look only where a user can act: in the topmost dialog, or else in the whole page.
HELPERS = """
    var scope = () => [...document.querySelectorAll("dialog[open]")].at(-1) ?? document.body;
    var all = selector => [...scope().querySelectorAll(selector)].filter(element => !element.closest("[inert]"));
    var control = name => all("button, a").find(element =>
        [element.ariaLabel, element.textContent, element.querySelector("code")?.textContent].includes(name));
"""


class Chromium:
    """One browser serves the tabs of all tests, because starting it costs more than most tests."""

    def __init__(self) -> None:
        assert CHROMIUM
        self.profile = tempfile.mkdtemp(prefix="datacake-browser-")
        self.process = subprocess.Popen(
            ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null', "sh", CHROMIUM, *FLAGS,
             f"--user-data-dir={self.profile}", "about:blank"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0)
        assert self.process.stdin and self.process.stdout
        self.sink, self.source = self.process.stdin, self.process.stdout
        self.lock, self.number, self.rest = threading.Lock(), 0, b""
        # For each tab, this has the uncaught exceptions and the violations of the security policy.
        self.errors: dict[str, list[object]] = collections.defaultdict(list)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.sink.close()  # The browser exits when its input ends.
        self.source.close()
        self.process.wait(PATIENCE_S)
        shutil.rmtree(self.profile, ignore_errors=True)

    def receive(self) -> Any:
        while b"\0" not in self.rest:
            assert select.select([self.source], [], [], PATIENCE_S)[0], "the browser does not respond"
            piece = self.source.read(1 << 16)
            assert piece, "the browser has exited"
            self.rest += piece
        text, self.rest = self.rest.split(b"\0", 1)
        return json.loads(text)

    def call(self, method: str, session: str = "", **parameters: object) -> Any:
        with self.lock:
            self.number += 1
            request = {"id": self.number, "method": method, "params": parameters}
            self.sink.write(json.dumps(request | ({"sessionId": session} if session else {})).encode() + b"\0")
            while (message := self.receive()).get("id") != self.number:
                if (message.get("method") == "Runtime.exceptionThrown"
                        or message.get("params", {}).get("entry", {}).get("source") == "security"):
                    self.errors[message["sessionId"]].append(message["params"])
        assert "error" not in message or method == "Runtime.evaluate", message
        return message.get("result", {})


class Tab:
    def __init__(self, chromium: Chromium, width: int = 1000, height: int = 600) -> None:
        self.chromium = chromium
        self.target = chromium.call("Target.createTarget", url="about:blank", newWindow=True)["targetId"]
        self.session = chromium.call("Target.attachToTarget", targetId=self.target, flatten=True)["sessionId"]
        self.errors = chromium.errors[self.session]
        self.call("Runtime.enable")
        self.call("Log.enable")
        self.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.resize(width, height)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        self.chromium.call("Target.closeTarget", targetId=self.target)
        assert failure or not self.errors, self.errors

    def call(self, method: str, **parameters: object) -> Any:
        return self.chromium.call(method, self.session, **parameters)

    def resize(self, width: int, height: int) -> None:
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1,
                  mobile=width < 600)

    def open(self, port: int, fragment: str = "") -> None:
        self.call("Page.navigate", url=f"http://127.0.0.1:{port}/#{fragment}")

    def run(self, script: str) -> Any:
        """Returns the value of the script, or None if the script throws or the page is just being replaced."""
        reply = self.call("Runtime.evaluate", expression=HELPERS + script, returnByValue=True)
        return None if "exceptionDetails" in reply else reply.get("result", {}).get("value")

    def wait(self, script: str) -> Any:
        try:
            return wait_for(script, lambda: self.run(script))
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.run('document.body.innerText')}\n{self.errors}") from None

    def see(self, text: str, selector: str = "") -> None:
        """Waits until an element shows the text."""
        elements = f"all({json.dumps(selector)})" if selector else "[scope()]"
        self.wait(f"{elements}.some(element => element.innerText?.includes({json.dumps(text)}))")

    def has_control(self, name: str) -> bool:
        return self.run(f"control({json.dumps(name)}) !== undefined")

    def click(self, name: str) -> None:
        """Clicks the button or link with this text or label, as soon as it exists."""
        self.wait(f"var found = control({json.dumps(name)}); found?.focus(); found?.click(); !!found")

    def fill(self, **fields: str) -> None:
        for name, value in fields.items():
            self.wait(f"var [field] = all('[name={name}]'); field.value = {json.dumps(value)};"
                      "field.dispatchEvent(new Event('change')); true")

    def submit(self, action: str, **fields: str) -> None:
        """Fills in the open dialog, submits it, and waits until it has closed."""
        self.fill(**fields)
        self.click(action)
        self.wait("!document.querySelector('dialog')")

    def press(self, key: str) -> None:
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, windowsVirtualKeyCode=KEY_CODES[key],
                      text="\r" if (kind, key) == ("keyDown", "Enter") else "")

    def screenshot(self) -> bytes:
        return base64.b64decode(self.call("Page.captureScreenshot")["data"])
