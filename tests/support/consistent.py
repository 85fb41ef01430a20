"""Starts clusters with consistent Redis databases, and waits for their Raft group."""
from support.cluster import Cluster, Node
from support.redis_client import Client
from support.servers import wait_for

REDIS = ("--redis", "127.0.0.1:0")
CONSISTENT = (*REDIS, "--redis-db", "15=cache", "--redis-db", "*=consistent")
GROUP = "datacake.redis"


def get_info(client: Client, section: str) -> dict[str, str]:
    return dict(line.split(":", 1) for line in client("INFO", section).decode().splitlines() if ":" in line)


def wait_for_voters(nodes: list[Node]) -> None:
    def has_all() -> bool:
        groups = nodes[0].ask("GET", "/groups").json()["groups"]
        assert len(groups) <= 1, groups
        if not groups or not groups[0]["healthy"]:
            return False
        # A new voter is listed before its configuration is committed, and until then the old members are needed.
        indexes = {replica[name] for replica in groups[0]["replicas"] for name in ("last_index", "commit_index")}
        voters = sorted(member["id"] for member in groups[0]["members"] if member["voter"])
        return len(indexes) == 1 and voters == [node.id for node in nodes]
    wait_for("a group on all nodes", lambda: all(node.is_ready() for node in nodes) and has_all())


def start_together(cluster: Cluster, *flags: str) -> list[Node]:
    cluster.nodes = [Node(cluster, node_id, *flags) for node_id in (1, 2, 3)]
    for node in cluster.nodes:
        node.start(wait=False)
    wait_for_voters(cluster.nodes)
    return cluster.nodes


def transfer_leadership(nodes: list[Node], leader: Node) -> None:
    """Returns when all nodes know the new leader."""
    wait_for("the transfer", lambda: leader.run("groups", GROUP, f"--transfer={leader.id}").status == 0)
    wait_for("the leader", lambda: all(get_leader_id(node) == leader.id for node in nodes))


def get_leader_id(node: Node) -> int:
    return int(get_info(Client(node), "raft")["raft_leader"])
