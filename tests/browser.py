"""Drives a headless Chromium through its DevTools protocol: JSON messages, each followed by a zero byte, over the pipes
that the browser finds as descriptors 3 and 4."""
import base64
import fcntl
import json
import os
import shutil
import subprocess
import tempfile

from processes import PATIENCE_S, wait_for

CHROMIUM = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None)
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
    def __init__(self, directory, width=1280, height=800):
        down, up = os.pipe(), os.pipe()

        def take_pipes():
            ends = [fcntl.fcntl(end, fcntl.F_DUPFD, 10) for end in (down[0], up[1])]
            os.dup2(ends[0], 3)
            os.dup2(ends[1], 4)
        self.process = subprocess.Popen(
            [CHROMIUM, *FLAGS, f"--user-data-dir={tempfile.mkdtemp(dir=directory)}", "about:blank"],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, preexec_fn=take_pipes, close_fds=False)
        os.close(down[0])
        os.close(up[1])
        self.sink, self.source = os.fdopen(down[1], "wb", 0), os.fdopen(up[0], "rb", 0)
        self.number, self.rest, self.session = 0, b"", {}
        self.errors = []  # This list has the page's uncaught exceptions and violations of its security policy.
        pages = wait_for("a tab", lambda: [target for target in self.call("Target.getTargets")["targetInfos"]
                                           if target["type"] == "page"])
        attached = self.call("Target.attachToTarget", targetId=pages[0]["targetId"], flatten=True)
        self.session = {"sessionId": attached["sessionId"]}
        self.call("Runtime.enable")
        self.call("Log.enable")
        self.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.resize(width, height)

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        self.sink.close()  # The browser exits when its input ends.
        self.source.close()
        self.process.wait(PATIENCE_S)
        assert failure or not self.errors, self.errors

    def call(self, method, **parameters):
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

    def resize(self, width, height=800):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1,
                  mobile=width < 600)

    def open(self, port, fragment=""):
        self.call("Page.navigate", url=f"http://127.0.0.1:{port}/#{fragment}")

    def run(self, script):
        """Returns the value of the script, or None if the script throws or the page is just being replaced."""
        reply = self.call("Runtime.evaluate", expression=HELPERS + script, returnByValue=True)
        return None if "exceptionDetails" in reply else reply.get("result", {}).get("value")

    def wait(self, script):
        try:
            return wait_for(script, lambda: self.run(script))
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.run('document.body.innerText')}\n{self.errors}") from None

    def see(self, text, selector=None):
        """Waits until an element shows the text."""
        elements = f"all({json.dumps(selector)})" if selector else "[scope()]"
        self.wait(f"{elements}.some(element => element.innerText?.includes({json.dumps(text)}))")

    def has_control(self, name):
        return self.run(f"control({json.dumps(name)}) !== undefined")

    def click(self, name):
        """Clicks the button or link with this text or label, as soon as it exists."""
        self.wait(f"var found = control({json.dumps(name)}); found?.focus(); found?.click(); !!found")

    def fill(self, **fields):
        for name, value in fields.items():
            self.wait(f"var [field] = all('[name={name}]'); field.value = {json.dumps(value)};"
                      "field.dispatchEvent(new Event('change')); true")

    def submit(self, action, **fields):
        """Fills in the open dialog, submits it, and waits until it has closed."""
        self.fill(**fields)
        self.click(action)
        self.wait("!document.querySelector('dialog')")

    def press(self, key):
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, windowsVirtualKeyCode=KEY_CODES[key],
                      text="\r" if (kind, key) == ("keyDown", "Enter") else "")

    def screenshot(self):
        return base64.b64decode(self.call("Page.captureScreenshot")["data"])
