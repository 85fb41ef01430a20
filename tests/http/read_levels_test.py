"""Tests the consistency levels of counters, collections, listings and exports over HTTP and on the command line."""
import pathlib
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, wait_for
from support.keyspaces import create_sharded


def write(node, keyspace, name):
    for path, body in [(f"/kv/{keyspace}/{name}", b"7"), (f"/counters/{keyspace}/{name}", b"7"),
                       (f"/maps/{keyspace}/{name}/{name}", b"7"), (f"/sets/{keyspace}/{name}/{name}", b""),
                       (f"/sorted/{keyspace}/{name}/{name}", b"7")]:
        assert node.ask("PUT", f"{path}?consistency=none", body).status == 200


def reads_of(keyspace, name):
    """Returns the paths of all reads, each with a text that its response must contain."""
    return [(f"/kv/{keyspace}", name), (f"/counters/{keyspace}/{name}", '"value":7'), (f"/counters/{keyspace}", name),
            (f"/maps/{keyspace}/{name}/{name}", "7"), (f"/maps/{keyspace}/{name}", name), (f"/maps/{keyspace}", name),
            (f"/sets/{keyspace}/{name}/{name}", ""), (f"/sets/{keyspace}/{name}", name),
            (f"/sorted/{keyspace}/{name}/{name}", "7"), (f"/sorted/{keyspace}/{name}", name)]


def test_every_read_accepts_a_level(cluster):
    first, second, third = cluster.of(3)
    create_sharded(first.run, "sharded", 4, 3)
    for keyspace in "plain", "sharded":
        for number in range(len(reads_of(keyspace, ""))):
            name = f"name-{number}"
            write(first, keyspace, name)
            path, text = reads_of(keyspace, name)[number]
            answer = second.ask("GET", f"{path}?consistency=all")
            assert answer.status == 200 and text.encode() in answer.body, (path, answer.body)
        write(first, keyspace, "last")
        assert second.run("count", keyspace, "last", "--consistency=all").out == b"7\n"
        assert second.run("ls", keyspace, "--prefix=la", "--consistency=two").out == b"last\n"
        assert second.run("get", keyspace, "last", "--map=last", "--consistency=each_quorum").out == b"7"
        assert second.run("export", keyspace, "--consistency=all").out.count(b'"last"') >= 5

    third.stop()
    for keyspace in "plain", "sharded":
        wait_for("the failure", lambda keyspace=keyspace: b"not_enough_nodes" in second.ask(
            "GET", f"/counters/{keyspace}/last?consistency=all").body)
        for path, text in reads_of(keyspace, "last"):
            error = second.ask("GET", f"{path}?consistency=all").json()["error"]
            assert error["code"] == "not_enough_nodes" and "consistency level all" in error["message"], (path, error)
            assert (error.get("live", 2), error.get("required", 3)) == (2, 3), (path, error)
            assert text.encode() in second.ask("GET", f"{path}?consistency=quorum").body
        error = second.ask("GET", f"/counters/{keyspace}/last?consistency=two").json()["error"]
        assert (error["live"], error["required"]) == (1, 2), error
        assert second.run("export", keyspace, "--consistency=all").status == 4


def test_a_listing_is_cut_off_when_its_keyspace_is_deleted(cluster):
    node, = cluster.of(1)
    create_sharded(node.run, "ks", 2, 1)
    for number in range(40):
        assert node.put("ks", str(number), b"v" * (1 << 20)).status == 200
    command = [node.program, "ls", "ks", "--values", "--json", f"--http=127.0.0.1:{node.http}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as listing:
        assert listing.stdout.read(1)
        assert node.run("keyspace", "delete", "ks").status == 0
        # The next page of the listing would now find an empty keyspace.
        wait_for("the free name", lambda: node.ask("GET", "/kv/ks").status == 200)
        _, error = listing.communicate()
    assert listing.returncode != 0 and b"is incomplete" in error, error


if __name__ == "__main__":
    sys.exit(main(globals()))
