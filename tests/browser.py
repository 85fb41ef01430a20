"""Drives a headless Chromium through its DevTools protocol: JSON messages, each followed by a zero byte, over the pipes
that the browser finds as descriptors 3 and 4."""
import base64
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
from typing import Any, Self

from processes import PATIENCE_S, wait_for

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


class Browser:
    def __init__(self, directory: pathlib.Path, width: int = 1280, height: int = 800) -> None:
        assert CHROMIUM
        self.process = subprocess.Popen(
            ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null', "sh", CHROMIUM, *FLAGS,
             f"--user-data-dir={tempfile.mkdtemp(dir=directory)}", "about:blank"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0)
        assert self.process.stdin and self.process.stdout
        self.sink, self.source = self.process.stdin, self.process.stdout
        self.number, self.rest = 0, b""
        self.session: dict[str, str] = {}
        self.errors: list[object] = []  # These are uncaught exceptions and violations of the security policy.
        pages = wait_for("a tab", lambda: [target for target in self.call("Target.getTargets")["targetInfos"]
                                           if target["type"] == "page"])
        attached = self.call("Target.attachToTarget", targetId=pages[0]["targetId"], flatten=True)
        self.session = {"sessionId": attached["sessionId"]}
        self.call("Runtime.enable")
        self.call("Log.enable")
        self.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.resize(width, height)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        self.sink.close()  # The browser exits when its input ends.
        self.source.close()
        self.process.wait(PATIENCE_S)
        assert failure or not self.errors, self.errors

    def call(self, method: str, **parameters: object) -> Any:
        self.number += 1
        request = {"id": self.number, "method": method, "params": parameters} | self.session
        self.sink.write(json.dumps(request).encode() + b"\0")
        while True:
            while b"\0" not in self.rest:
                piece = self.source.read(1 << 16)
                assert piece, "the browser has exited"
                self.rest += piece
            text, self.rest = self.rest.split(b"\0", 1)
            message = json.loads(text)
            if message.get("id") == self.number:
                assert "error" not in message or method == "Runtime.evaluate", message
                return message.get("result", {})
            if (message.get("method") == "Runtime.exceptionThrown"
                    or message.get("params", {}).get("entry", {}).get("source") == "security"):
                self.errors.append(message["params"])

    def resize(self, width: int, height: int = 800) -> None:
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
