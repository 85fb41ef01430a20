"""Runs S3-compatible servers on loopback: SeaweedFS, which checks signatures, and a mock that injects faults."""
import base64
import fcntl
import hashlib
import http.server
import json
import os
import pathlib
import re
import shutil
import subprocess
import threading
import urllib.parse
from collections.abc import Callable
from http.client import HTTPConnection
from typing import Any, Self

from support.servers import ENVIRONMENT, PATIENCE_S, Server, die_with_parent, free_port, wait_for

KEY_ID, SECRET = "test-key", "test/secret+42"


def s3_environment(port: int, **changes: str) -> dict[str, str]:
    """The endpoint is always set, and no credentials or proxies of the developer are passed on."""
    kept = {name: value for name, value in ENVIRONMENT.items()
            if not name.startswith("AWS_") and not name.lower().endswith("_proxy")}
    return kept | {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET,
                   "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}"} | changes


def find_seaweedfs() -> str | None:
    """Returns the program `weed`. If it is missing, micromamba installs it into the user's cache directory."""
    cache = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache", "datacake")
    prefix = cache / "seaweedfs"
    if shutil.which("weed") is None and shutil.which("micromamba"):
        cache.mkdir(parents=True, exist_ok=True)
        with open(cache / "seaweedfs.lock", "w", encoding="ascii") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not (prefix / "bin/weed").exists():
                subprocess.run(["timeout", str(PATIENCE_S), "micromamba", "create", "-y", "-q", "-p", str(prefix),
                                "-c", "conda-forge", "seaweedfs=4.18"], check=False)
    return shutil.which("weed") or shutil.which(f"{prefix}/bin/weed")


class SeaweedFs(Server):
    """The S3 port requires a signature. The server stops when the thread that has started it ends."""

    def __init__(self, program: str, directory: pathlib.Path) -> None:
        super().__init__("SeaweedFS", directory)
        self.port, self.filer_port = free_port(), free_port()
        self.environment = s3_environment(self.port, AWS_ACCESS_KEY_ID="", AWS_SECRET_ACCESS_KEY="",
                                          WEED_MASTER_VOLUME_GROWTH_COPY_1="1")
        directory.mkdir()
        identity = {"name": "test", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}],
                    "actions": ["Read", "Write", "List"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
        ports = {"s3.port": self.port, "filer.port": self.filer_port, "s3.port.iceberg": 0} | {
            name: free_port() for name in ("master.port", "volume.port", "master.port.grpc", "volume.port.grpc",
                                           "filer.port.grpc", "s3.port.grpc")}
        self.spawn(program, "-logtostderr", "server", "-s3", f"-dir={directory}", f"-s3.config={directory}/s3.json",
                   "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3.ip.bind=127.0.0.1", "-master.telemetry=false",
                   "-master.peers=none", "-master.volumeSizeLimitMB=256", "-volume.max=8", "-volume.minFreeSpace=1MiB",
                   f"-filer.localSocket={directory}/filer.sock", f"-s3.localSocket={directory}/s3.sock",
                   *(f"-{name}={port}" for name, port in ports.items()), cwd=directory, preexec_fn=die_with_parent)

    def ask(self, method: str, path: str, body: bytes | None = None, port: int | None = None) -> int:
        """Sends a request to the filer, which shows each bucket as a directory. Returns the status, or 0."""
        self.assert_running()
        connection = HTTPConnection("127.0.0.1", port or self.filer_port, timeout=PATIENCE_S)
        try:
            connection.request(method, urllib.parse.quote(path), body)
            return connection.getresponse().status
        except OSError:
            return 0
        finally:
            connection.close()

    def create_bucket(self, name: str) -> None:
        wait_for("the bucket", lambda: self.ask("PUT", f"/buckets/{name}/other", b"other") == 201)
        wait_for("the S3 port", lambda: self.ask("GET", f"/{name}", port=self.port) == 403)


class MockS3(http.server.ThreadingHTTPServer):
    """The mock has the bucket "b", lists two objects per page, and misbehaves as `fault` says.

    An upload requires Content-MD5, as in a bucket with Object Lock. The deletion of a missing object is an error, as in
    Google Cloud Storage. The parts of an upload must be equal, as in Cloudflare R2."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), MockHandler)
        self.objects: dict[str, bytes] = {}
        self.parts: dict[int, bytes] = {}
        self.fault = ""
        self.throttled = 0  # This many further requests are throttled.
        self.outage = 0  # This many further uploads get no response.
        self.token: str | None = None  # Any other session token has expired.
        self.on_part: Callable[[], object] = lambda: None
        self.is_stalled, self.is_closed = threading.Event(), threading.Event()

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=[0.05]).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_closed.set()
        self.shutdown()
        self.server_close()


class MockHandler(http.server.BaseHTTPRequestHandler):
    server: MockS3
    protocol_version = "HTTP/1.1"

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def reply(self, status: int, body: bytes = b"", sent: int | None = None) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"tag"')
        self.send_header("Connection", "close")
        if status == 503:
            self.send_header("Retry-After", "Sat, 01 Jan 2000 00:00:00 GMT")
        self.end_headers()
        self.wfile.write(body[:sent])

    def reply_error(self, status: int, code: str) -> None:
        self.reply(status, f" <Error><Code>{code}</Code><Message>{SECRET}</Message></Error>".encode())

    def parse_target(self) -> tuple[str, dict[str, str]]:
        path, _, query = self.path.partition("?")
        return path.removeprefix("/b").removeprefix("/"), dict(urllib.parse.parse_qsl(query, keep_blank_values=True))

    def list_objects(self, query: dict[str, str]) -> None:
        found = sorted((key, len(data)) for key, data in self.server.objects.copy().items()
                       if key.startswith(query["prefix"]) and key > query.get("continuation-token", ""))
        items = "".join(f"<Contents><Key>{key}</Key><Size>{size}</Size></Contents>" for key, size in found[:2])
        token = f"<NextContinuationToken>{found[1][0]}</NextContinuationToken>" if found[2:] else ""
        xml = f"<ListBucketResult>{token}{items}</ListBucketResult>".encode()
        self.reply(200, b"Welcome!" if self.server.fault == "no-xml" else xml)

    def turn_away(self) -> bool:
        """Returns whether the request was throttled, or has an expired token."""
        if self.server.throttled > 0:
            self.server.throttled -= 1
            self.reply_error(*((503, "SlowDown") if self.server.throttled % 2 else (429, "TooManyRequests")))
        elif self.server.token not in (None, self.headers.get("x-amz-security-token")):
            self.reply_error(400, "ExpiredToken")
        else:
            return False
        return True

    def do_GET(self) -> None:
        key, query = self.parse_target()
        if self.turn_away():
            return
        if not key:
            self.list_objects(query)
            return
        offset = int(re.sub(r"\D", "", self.headers.get("Range", "0")))
        data = self.server.objects[key][offset:]
        if self.server.fault == "corrupt":
            data = data[:-1] + b"x"
        self.reply(206 if offset else 200, data, 5 << 20 if self.server.fault == "disconnect" else None)

    def do_PUT(self) -> None:
        key, query = self.parse_target()
        data = self.rfile.read(int(self.headers["Content-Length"]))
        number = int(query.get("partNumber", 0))
        if self.turn_away():
            return
        if self.server.outage > 0:
            self.server.outage -= 1
            self.close_connection = True
        elif base64.b64decode(self.headers.get("Content-MD5", "")) != hashlib.md5(data, usedforsecurity=False).digest():
            self.reply_error(400, "InvalidRequest")
        elif self.server.fault == "stall":
            self.server.is_stalled.set()
            self.server.is_closed.wait()
        elif self.server.fault == "full" and number != 1:
            self.reply_error(403, "QuotaExceeded")
        elif number:
            self.server.parts[number] = data
            self.server.on_part()
            self.reply(200)
        else:
            self.server.objects[key] = data
            self.reply(200)

    def do_POST(self) -> None:
        key, query = self.parse_target()
        self.rfile.read(int(self.headers["Content-Length"]))
        if "uploads" in query:
            self.reply(200, b"<Result><UploadId>a+b/c</UploadId></Result>")
        elif self.server.fault == "join":
            self.reply_error(200, "InternalError")
        elif not self.server.parts:
            self.reply_error(404, "NoSuchUpload")
        elif len({len(self.server.parts[number]) for number in sorted(self.server.parts)[:-1]}) > 1:
            self.reply_error(400, "InvalidPart")
        else:
            self.server.objects[key] = b"".join(self.server.parts.pop(number) for number in sorted(self.server.parts))
            self.reply(200, b"<Result/>", 0 if self.server.fault == "lost-completion" else None)

    def do_DELETE(self) -> None:
        key, query = self.parse_target()
        if query.get("uploadId") == "a+b/c":
            self.server.parts.clear()
        elif self.server.objects.pop(key, None) is None:
            self.reply_error(404, "NoSuchKey")
            return
        self.reply(204)
