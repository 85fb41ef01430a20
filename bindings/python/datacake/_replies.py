"""Decodes the RESP2 replies of the node's own Redis port."""
import io
from typing import Any

from . import _c, errors
from ._c import lib

_ERRORS = {"NOREPLICAS": lib.CAKE_ENOTENOUGHNODES, "UNCERTAIN": lib.CAKE_EUNCERTAIN, "OOM": lib.CAKE_ENOSPC,
           "BUSY": lib.CAKE_EBUSY, "TRYAGAIN": lib.CAKE_EBUSY, "MISCONF": lib.CAKE_EUNAVAILABLE}


def _read_value(stream: io.BytesIO) -> Any:
    line = stream.readline()
    kind, rest = line[:1], line[1:-2]
    if kind == b"+":
        return _c.decode(rest)
    if kind == b"-":
        message = _c.decode(rest)
        return _c.error(_ERRORS.get(message.partition(" ")[0], lib.CAKE_EINVAL), message)
    number = int(rest)
    if kind == b":":
        return number
    if number < 0:
        return None
    return stream.read(number + 2)[:-2] if kind == b"$" else [_read_value(stream) for _ in range(number)]


def read_reply(data: bytes) -> Any:
    """Raise an error reply. An error inside an array becomes an item, because the command itself has succeeded."""
    reply = _read_value(io.BytesIO(data))
    if isinstance(reply, errors.Error):
        raise reply
    return reply
