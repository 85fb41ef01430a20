"""Tests the verdict of datacake verify on a cluster that is in use, or that lacks a part of its data."""
# ctest: no-tsan: the command has one thread, and other tests cover the threads of the nodes
import http.server
import itertools
import json
import pathlib
import sys
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, refused, run

GROUP = {"name": "datacake.shard.1", "kind": "datacake.shard", "leader": 1, "members": [{"id": 1}, {"id": 2}],
         "replicas": [{"id": 1}, {"id": 2}]}


class ScriptedNode(http.server.BaseHTTPRequestHandler):
    """Responds for two nodes. server.bodies has the responses by path, and node 2 has server.fingerprints in turn."""

    def respond(self):
        members = [{"id": 1, "self": True, "status": "alive"},
                   {"id": 2, "status": "alive", "version": self.server.version, "http": "127.0.0.1:1"}]
        fingerprint = next(self.server.fingerprints) if self.path == "/status?node=2" else "a"
        body = {"members": members, "peers": [{"id": 2, "replica": True}], "store": {"fingerprint": fingerprint},
                "fingerprint": "a", "replicas": 1} | self.server.bodies.get(self.path.partition("?")[0], {})
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    do_GET = do_POST = respond

    def log_message(self, *_):
        pass


def verify(bodies, fingerprints="a", version="0.5.0"):
    with http.server.HTTPServer(("127.0.0.1", 0), ScriptedNode) as server:
        server.bodies, server.fingerprints, server.version = bodies, itertools.cycle(fingerprints), version
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            return run("verify", "--http", f"127.0.0.1:{server.server_port}")
        finally:
            server.shutdown()


def test_only_writes_after_a_complete_comparison_explain_other_fingerprints(_):
    result = verify({}, "bc")
    assert result.status == 0 and result.out.count(b"  equal\n") == 2 and b"include writes" in result.out, result.out
    assert verify({"/verify": {"different": 1, "healed": 1}}, "bc").status == 0
    refused(verify({}, "b"), 5, "data differs on 1 of the nodes")
    refused(verify({"/verify": {"replicas": 0}}, "bc"), 5, "data differs on 1 of the nodes")
    result = verify({"/verify": {"not_compared": 1}}, "bc")
    refused(result, 5, "1 keyspace comparison with")
    assert b"  changing\n" in result.out, result.out


def test_a_program_is_not_asked_for_a_fingerprint(_):
    status = {"members": [{"id": 1, "self": True, "status": "alive"}, {"id": 2, "status": "alive"}]}
    result = verify({"/status": status}, "b")
    assert result.status == 0 and result.out.splitlines()[1].split() == b"node 2 program equal".split(), result.out
    result = verify({"/status": status, "/verify": {"replicas": 0}})
    refused(result, 5, "1 of the programs could not be compared")
    assert b"  not compared\n" in result.out, result.out
    refused(verify({"/status": status, "/verify": {"shards": 1}}), 5, "node 2", "is a program; call cake_store_verify")


def test_a_shard_without_a_response_is_named(_):
    shards = [{"number": number, "buckets": 1} for number in range(3)]
    keyspace = {"name": "orders", "shards": [{"state": "healthy"}, {"state": "unavailable"}]}
    result = verify({"/groups": {"groups": [GROUP]},
                     "/cluster/shards": {"shards": shards, "store": {"keyspaces": [keyspace]}}})
    refused(result, 5, "run datacake doctor")
    for text in b"shard 2 was not compared", b"equal checksums in 1 of 2 shards", b"orders has 1 shard without":
        assert text in result.out, result.out


def test_a_replica_without_checksums_is_not_equal(_):
    result = verify({"/groups": {"groups": [GROUP]}}, version="0.3.0")
    assert result.status == 0 and b"on node 2, because version 0.3.0" in result.out, (result.out, result.err)
    assert b"equal checksums" not in result.out, result.out


if __name__ == "__main__":
    sys.exit(main(globals()))
