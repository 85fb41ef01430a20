"""Reads the command blocks of docs/operations, and points them at the test's own machines."""
import pathlib
import re

PAGES = pathlib.Path(__file__).resolve().parents[2] / "docs/operations"


def blocks(page: str, heading: str) -> list[str]:
    """Returns the sh blocks between a heading and the next heading of any level."""
    sections = re.split(r"^#+ (.*)\n", (PAGES / f"{page}.md").read_text(), flags=re.MULTILINE)
    assert heading in sections[1::2], f"{page}.md has no heading {heading!r}"
    text = sections[sections.index(heading) + 1]
    return re.findall(r"^ *```sh\n(.*?)^ *```", text, flags=re.MULTILINE | re.DOTALL)


def block(page: str, heading: str, word: str) -> str:
    """Returns the only block of a section that contains the word."""
    found = [text for text in blocks(page, heading) if word in text]
    assert len(found) == 1, f"{heading!r} in {page}.md has {len(found)} blocks with {word!r}"
    return found[0]


def adapt(text: str, node_id: int, url: str, root: pathlib.Path) -> str:
    """Replaces the example's node ID, address and paths. Refuses a block that could still reach beyond the test."""
    text = re.sub(r"(?<=datacake forget )\d+", str(node_id), text)
    text = re.sub(r"http://10\.0\.0\.\d+:8001", url, text)
    text = re.sub(r"(?<= )/var/", f"{root}/var/", text)
    rest = text.replace(url, "URL").replace(f"{root}/", "")
    foreign = re.search(r"\d+\.\d+\.\d+\.\d+|\b[78]001\b|://|(?<![\w.])/\w+", rest)
    assert foreign is None, f"the block still contains {foreign[0]!r}:\n{text}"
    return text
