"""The messages of a streaming RPC call. Callers and handlers use the same code."""
from collections.abc import AsyncIterator
from typing import Any

from . import _c, errors
from ._c import lib
from ._transport import Transport
from ._values import Codec

MESSAGE_BYTES_MAX = 64 * 1024 * 1024
_PREFIX_BYTES = 4


def check_size(size: int) -> None:
    if size > MESSAGE_BYTES_MAX:
        raise errors.TooBigError(f"a message of {size} bytes exceeds the limit of {MESSAGE_BYTES_MAX} bytes")


class Stream:
    """A stream of the C library carries only bytes. Unless ``raw`` is set, each message is preceded by its length."""

    def __init__(self, transport: Transport, id: int, codec: Codec[Any], raw: bool, about: str) -> None:
        self._transport, self._id, self._codec, self._raw, self._about = transport, id, codec, raw, about

    def encode(self, message: Any) -> bytes:
        data = _c.dump(self._codec, message)
        check_size(len(data))
        return data if self._raw else len(data).to_bytes(_PREFIX_BYTES, "big") + data

    async def write(self, data: bytes) -> None:
        """Send an encoded message. This method waits while the receiver is too far behind."""
        if data:
            await self._transport.run(lib.RPC_WRITE, self._id, data=data, about=self._about)

    async def read(self) -> AsyncIterator[bytes]:
        """Yield the encoded messages until the other side ends the stream."""
        buffer = bytearray()
        while data := await self._transport.run(lib.RPC_READ, self._id, about=self._about):
            if self._raw:
                yield data
                continue
            buffer += data
            while len(buffer) >= _PREFIX_BYTES:
                check_size(size := int.from_bytes(buffer[:_PREFIX_BYTES], "big"))
                if len(buffer) < _PREFIX_BYTES + size:
                    break
                message = bytes(buffer[_PREFIX_BYTES:_PREFIX_BYTES + size])
                del buffer[:_PREFIX_BYTES + size]
                yield message
        if buffer:
            raise errors.InvalidError(f"{self._about}: the stream ended inside a message; "
                                      "pass raw=True if the other side sends no length prefixes")
