"""Tests backups in SeaweedFS, a real S3-compatible server that checks the signature of each request."""
# ctest: no-tsan no-asan: backup_schedule_test.py runs the same code under the sanitizers
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from backup_schedule_test import add_node, command, fill, read_log, restart, restore_in_place, stored_by, succeed
from processes import Cluster, main, refused, wait_for
from support.consistent import REDIS
from support.redis_client import Client
from support.s3_servers import KEY_ID, SECRET, SeaweedFs, find_seaweedfs, s3_environment


def test_a_real_s3_server(cluster: Cluster) -> None:
    program = find_seaweedfs()
    if program is None:
        print("skipped: the test with a real S3 server needs SeaweedFS (weed), or micromamba to install it")
        return
    with SeaweedFs(program, cluster.dir / "seaweedfs") as s3:
        environment = s3_environment(s3.port, AWS_REGION="eu-west-1")
        flags, prefix = [*REDIS, "--redis-db=0=consistent"], "bucket/a b/ü+&=%"
        node = add_node(cluster, environment, *flags)
        values = fill(node, 9)
        assert Client(node)("SET", "a", "1") == b"OK"
        s3.create_bucket("bucket")
        for number in range(1001):  # These names fill the first page of a listing.
            assert s3.ask("PUT", f"/buckets/{prefix}/datacake-0{number}", b"") == 201
        manual = succeed(environment, "backup", f"--http=127.0.0.1:{node.http}", f"s3://{prefix}").split(": ")[0]

        credentials = cluster.dir / "credentials"
        credentials.write_text(f"[default]\naws_access_key_id=wrong\n[backup]\naws_access_key_id = {KEY_ID}\r\n"
                               f"aws_secret_access_key = {SECRET}\n")
        node.environment = environment | {"AWS_ACCESS_KEY_ID": "", "AWS_PROFILE": "backup",
                                          "AWS_SHARED_CREDENTIALS_FILE": str(credentials)}
        restart(node, *flags, f"--backup-to=s3://{prefix}/", "--backup-every=1s", "--backup-keep=1")
        wait_for("two backups", lambda: stored_by(node)[1:])
        restart(node, *flags)
        listed = succeed(environment, "backup", "--list", f"s3://{prefix}")
        assert manual.split(" to ")[1] in listed and stored_by(node)[0] not in listed
        restore_in_place(node, environment, f"s3://{prefix}")
        assert Client(node)("GET", "a") == b"1"
        assert [node.get("blobs", str(number)).body for number in range(9)] == values

        for name in "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY":
            refused(command(environment | {name: "wrong"}, "backup", "--list", "s3://bucket"), 5, "credentials are")
        refused(command(environment, "backup", "--list", "s3://missing"), 5, "create the bucket")
        refused(command(environment, "backup", "--verify", "s3://bucket/missing.tar"), 5, "--list")
        assert SECRET not in read_log(node)


if __name__ == "__main__":
    sys.exit(main(globals()))
