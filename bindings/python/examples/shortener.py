"""A link shortener on three nodes. The Python store tutorial builds this program step by step."""
from concurrent.futures import ThreadPoolExecutor

from datacake import TEXT, Delete, Level, Node, Put

node1 = Node(1)
node2 = Node(2, seeds=[node1.address])
node3 = Node(3, seeds=[node1.address])
nodes = [node1, node2, node3]
for node in nodes:
    node.wait_ready(1, 2, 3)
print("members:", [member.id for member in node1.members()])

links1 = node1.keyspace("links", TEXT)
links3 = node3.keyspace("links", TEXT)

links1["docs"] = "https://example.com/documentation"
if entry := links3.entry("docs", level=Level.QUORUM):
    print("node 3 reads:", entry.value)

links1.put("sale", "https://example.com/sale", ttl=3600)
for link in links1.scan():
    print(link.key, "has a TTL" if link.expires else "has no TTL")

with links3.watch() as changes:
    links1["blog"] = "https://example.com/blog"
    links1.expire("sale", 2)
    for change in changes:
        match change:
            case Put(key="blog", value=url):
                print("node 3 sees a new link:", url)
            case Delete(key="sale", expired=True):
                print("node 3 sees that sale has expired")
                break


def count_clicks(node: Node) -> None:
    clicks = node.keyspace("clicks", level=Level.ALL).counter("docs")
    for _ in range(100):
        clicks.add(1)

with ThreadPoolExecutor() as pool:
    list(pool.map(count_clicks, nodes))
print("clicks:", [node.keyspace("clicks").counter("docs").get() for node in nodes])


def write_report(node: Node) -> bool:
    reports = node.keyspace("reports", TEXT)
    with node.lock("daily-report", timeout=60):
        if reports.entry("today", level=Level.QUORUM):
            return False
        clicks = node.keyspace("clicks").counter("docs").get()
        reports["today"] = f"docs was clicked {clicks} times"
        return True

with ThreadPoolExecutor() as pool:
    print("reports written:", sum(pool.map(write_report, nodes)))
if entry := node2.keyspace("reports", TEXT).entry("today", level=Level.QUORUM):
    print("report:", entry.value)

for node in nodes:
    node.close()
