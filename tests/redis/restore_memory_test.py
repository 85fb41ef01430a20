"""RESTORE refuses a payload without expanding it, and needs memory only in proportion to the value that it stores.
Usage: restore_memory_test.py BIN_DIR [NAME...]"""
# ctest: no-asan no-tsan: the sanitizers keep freed memory, and rdb-lzf runs the decoders under them
import base64
import functools
import pathlib
import struct
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main
from support.memory import MIB, check_growth, measure, start_node
from support.redis_client import Client

RUN = 264  # One LZF instruction repeats at most this many bytes.
ELEMENT_BYTES = 64  # The manual allows this much more for each element.
STRING, SET, INTSET, ZSET_ZIPLIST, STREAM, HASH_LISTPACK, QUICKLIST, SET_LISTPACK = (
    bytes([encoding]) for encoding in (0, 2, 11, 12, 15, 16, 18, 20))
CRC_TABLE = [functools.reduce(lambda crc, _: crc >> 1 ^ 0x95AC9329AC4BC9B5 * (crc & 1), range(8), i) for i in range(256)]


def seal(value):
    value += b"\x0a\0"
    crc = 0
    for byte in value:
        crc = CRC_TABLE[crc & 0xFF ^ byte] ^ crc >> 8
    return value + struct.pack("<Q", crc)


def length(number):
    return b"\x80" + struct.pack(">I", number)


def literal(data):
    return b"".join(bytes([len(data[i:i + 32]) - 1]) + data[i:i + 32] for i in range(0, len(data), 32))


def compressed(head, unit, count, tail=b""):
    """Returns head + unit * count + tail as a compressed string."""
    runs, rest = divmod(len(unit) * (count - 1), RUN)
    data = literal(head + unit) + bytes([0xE0, RUN - 9, len(unit) - 1]) * runs + literal(unit * (rest // len(unit)) + tail)
    return b"\xc3" + length(len(data)) + length(len(head) + len(unit) * count + len(tail)) + data


def listpack(head, unit, count, tail=b""):
    size = 7 + len(head) + len(unit) * count + len(tail)
    return compressed(struct.pack("<IH", size, 0xFFFF) + head, unit, count, tail + b"\xff")


def long_item(size, head=b"", tail=b""):
    """Returns a listpack with one item of 2 to 255 MiB, whose size has four bytes."""
    back_size = bytes((size + 5) >> shift & 0x7F | (shift < 21) << 7 for shift in (21, 14, 7, 0))
    return listpack(head + b"\xf0" + struct.pack("<I", size), b"a", size, back_size + tail)


def integers(*numbers):
    return b"".join(b"\xf3" + struct.pack("<i", number) + b"\5" for number in numbers)


def stream(node):
    return STREAM + b"\1\x10" + struct.pack(">QQ", 1, 0) + node + b"\1\1\0\0"


def wide_entry(fields):
    return stream(listpack(integers(1, 0, 0, 0, 0, 0, 0, fields), b"\x80\1", 2 * fields, integers(0)))


def distinct_integers(count):
    return INTSET + length(8 + 4 * count) + struct.pack(f"<II{count}i", 4, count, *range(count))


BAD = "Bad data format"
# Each case has a value and a part of the expected error.
REFUSED = {
    "long_string": (STRING + compressed(b"", b"a", 64 * MIB), "exceeds maximum allowed size"),
    "long_member": (SET + b"\1" + compressed(b"", b"a", 257 * MIB), "at most 256 MiB"),
    "long_list": (QUICKLIST + b"\5" + (b"\2" + long_item(52 * MIB)) * 5, "at most 256 MiB"),
    "no_listpack": (SET_LISTPACK + compressed(b"", b"a", 64 * MIB), BAD),
    "no_ziplist": (ZSET_ZIPLIST + compressed(b"", b"a", 64 * MIB), BAD),
    "no_intset": (INTSET + compressed(b"", b"a", 64 * MIB), BAD),
    "field_without_value": (HASH_LISTPACK + long_item(64 * MIB), BAD),
    "repeated_member": (SET_LISTPACK + listpack(b"", b"\x8a0123456789\x0b", MIB), "the same name"),
    "truncated_stream": (stream(long_item(64 * MIB, integers(1, 0, 1))), BAD),
    "wide_stream_entry": (wide_entry(MIB + 1), "at most 1,048,576 fields"),
}
ACCEPTED = {
    "compressed_string": STRING + compressed(b"", b"a", 16 * MIB),
    "compressed_item": QUICKLIST + b"\1\2" + long_item(16 * MIB),
    "compressed_list": QUICKLIST + b"\1\2" + listpack(b"", b"\0\1", 200000),
    "compressed_stream": stream(long_item(16 * MIB, integers(1, 0, 1, 7, 0, 2, 0, 0), integers(4))),
    "plain_string": STRING + length(MIB) + bytes(MIB),
    "plain_intset": distinct_integers(300000),
}


def restore(cluster, payload):
    node = start_node(cluster)
    client = Client(node)
    return client, *measure(node, lambda: client("RESTORE", "k", 0, payload))


def check_refused(name, cluster):
    value, error = REFUSED[name]
    payload = seal(value)
    client, reply, growth = restore(cluster, payload)
    check_growth(name, growth, len(payload))
    assert error in str(reply) and client("EXISTS", "k") == 0, reply


def check_accepted(name, cluster):
    payload = seal(ACCEPTED[name])
    client, reply, growth = restore(cluster, payload)
    assert reply == b"OK", reply
    stored = client("MEMORY", "USAGE", "k")
    elements = {b"set": "SCARD", b"list": "LLEN"}.get(client("TYPE", "k"))
    check_growth(name, growth, max(len(payload), stored), ELEMENT_BYTES * client(elements, "k") if elements else 0)


def test_a_bulk_write_refuses_a_dump_without_expanding_it(cluster):
    node, line = start_node(cluster), b'{"key":"k","dump":"%b"}' % base64.b64encode(seal(REFUSED["long_string"][0]))
    answer, growth = measure(node, lambda: node.ask("POST", "/kv/db", line))
    assert answer.status == 400 and b"exceeds maximum allowed size" in answer.body, answer.body
    check_growth("bulk_dump", growth, len(line))


if __name__ == "__main__":
    sys.exit(main({**globals(), **{f"test_{name}": functools.partial(check_refused, name) for name in REFUSED},
                   **{f"test_{name}": functools.partial(check_accepted, name) for name in ACCEPTED}}))
