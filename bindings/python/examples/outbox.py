"""A replicated outbox. Every node accepts messages, and the node that holds a lock delivers them.

docs/start/python-tutorial.md explains this program step by step. Usage: python3 outbox.py 1|2|3
"""
import contextlib
import signal
import sys
import threading
import time

import datacake
from datacake import TEXT, Level, Node

ADDRESSES = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"]
KEYSPACE = "outbox"
LOCK_NAME = "outbox-sender"


def create_service(node: Node) -> datacake.Service:
    service = datacake.Service("outbox", TEXT)
    messages = node.keyspace(KEYSPACE, TEXT, level=Level.QUORUM)

    @service.method
    def send(text: str) -> str:
        """Queue a message. The keys begin with a timestamp, so the oldest message has the lowest key."""
        messages[f"{node.now():016x}-{node.id}"] = text
        return "queued\n"

    @service.method
    def sender(_request: str) -> str:
        """Return the address of the sender. If no node holds the lock, wait for about 30 seconds."""
        for _ in range(300):
            if holder := node.lock(LOCK_NAME).holder():
                return holder.value
            time.sleep(0.1)
        raise datacake.UnavailableError("no node is the sender")

    return service


def deliver(node: Node, lock: datacake.Lock, stopping: threading.Event) -> None:
    """Deliver the queued messages, oldest first, and delete each message after its delivery."""
    messages = node.keyspace(KEYSPACE, TEXT, level=Level.QUORUM)
    for key in messages:
        if stopping.is_set() or not lock.held:
            return
        # The loop reads only the local copy. The quorum read notices if an earlier sender has deleted the message.
        if message := messages.entry(key, level=Level.QUORUM):
            print(f"node {node.id} delivered: {message.value}\n", end="", flush=True)
            messages.delete(key)


def run_sender(node: Node, stopping: threading.Event) -> None:
    """Try to become the sender, and as the sender look for new messages every 100 ms."""
    while not stopping.wait(0.1):
        try:
            with node.lock(LOCK_NAME, lease=3, timeout=1) as lock:
                while lock.held and not stopping.wait(0.1):
                    deliver(node, lock, stopping)
        except datacake.TimedOutError:
            pass  # Another node is the sender.
        except datacake.Error as error:
            print(f"outbox: cannot deliver: {error}", file=sys.stderr)


class Outbox(datacake.Extension):
    def start(self, node: Node) -> None:
        node.add_service(create_service(node))
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=run_sender, args=(node, self.stopping), daemon=True)
        self.thread.start()

    def stop(self, node: Node) -> None:
        self.stopping.set()
        node.remove_service("outbox")
        self.thread.join()


def main(node_id: int) -> None:
    with Node(node_id, ADDRESSES[node_id - 1], seeds=ADDRESSES, data=f"node{node_id}") as node:
        node.wait_ready()
        node.add_extension(Outbox())
        print(f"node {node_id} is ready\n", end="", flush=True)  # One write keeps the line whole in a shared log.
        signal.pause()


if __name__ == "__main__":
    if sys.argv[1:] not in (["1"], ["2"], ["3"]):
        sys.exit("usage: outbox.py 1|2|3")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # SIGTERM raises KeyboardInterrupt, like Ctrl-C.
    with contextlib.suppress(KeyboardInterrupt):
        main(int(sys.argv[1]))
