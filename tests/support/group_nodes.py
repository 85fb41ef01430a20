"""Runs soak-group-node (soak/group_node.c) as a node of a test cluster. The key kN belongs to group N % GROUPS."""
import http.client
import pathlib
from typing import Any

from support.cluster import Answer, Cluster, Node
from support.servers import wait_for

# These constants match group_node.c.
GROUPS, EXIT_DAMAGED = 8, 3


class GroupNode(Node):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster, len(cluster.nodes) + 1)
        self.program = pathlib.Path(cluster.program).with_name("soak-group-node")
        cluster.nodes.append(self)

    def try_request(self, method: str, path: str, body: bytes | None = None) -> Answer | None:
        """Returns None if the node is down, or if the request has timed out."""
        try:
            response = self.ask(method, path, body)
        except (OSError, http.client.HTTPException):
            return None
        return None if response.status in (503, 504) else response

    def is_ready(self) -> bool:
        self.assert_running()
        return self.try_request("GET", "/healthz") is not None

    def misses_others(self) -> bool:
        return False

    def write(self, key: int, value: bytes) -> None:
        response = wait_for(f"a write of k{key}", lambda: self.try_request("PUT", f"/keys/k{key}", value))
        assert response.status == 200, response.body

    def read(self, key: int) -> bytes:
        return bytes(wait_for(f"a read of k{key}", lambda: self.try_request("GET", f"/keys/k{key}")).body)

    def replicas(self) -> Any:
        return self.ask("GET", "/status").json()


def wait_for_voters(nodes: list[GroupNode], group_count: int) -> None:
    """Waits until each node has that many healthy replicas, and the members of each group are exactly these nodes."""
    members = [{"node": node.id, "votes": 1, "reachable": 1} for node in nodes]

    def count_healthy(node: GroupNode) -> int:
        return sum(state["leader"] != 0 and state["err"] == 0
                   and sorted(state["members"], key=lambda member: member["node"]) == members
                   for state in node.replicas())
    wait_for("healthy voters", lambda: all(count_healthy(node) == group_count for node in nodes))
