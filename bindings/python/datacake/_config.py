"""Builds the cake_node_config_t of a node, and names the arguments of Node in the errors about that struct."""
import os
import re
from typing import Any

from . import _c
from ._c import ffi, lib

_ARGUMENTS = {"listen_addr": "listen", "public_addr": "advertise", "cluster_id": "cluster", "cluster_key": "keys",
              "seed": "seeds"}
_MEMBER = re.compile(r'(?<![^ ])(listen_addr|public_addr|cluster_id)(?= )')


def name_arguments(message: str) -> str:
    return _MEMBER.sub(lambda member: _ARGUMENTS[member[0]], message)


def node_config(id: int, log: Any, settings: list[tuple[str, Any]]) -> Any:
    config = ffi.gc(_c.allocated(lib.cake_node_config_new()), lib.cake_node_config_free)
    _c.check(lib.cake_node_config_set_number(config, b"node_id", id))
    _c.check(lib.cake_node_config_set_log(config, log))
    for name, value in settings:
        argument = _ARGUMENTS.get(name, name)
        if not isinstance(value, (str, bytes, os.PathLike)):  # to pass over None would leave the node unprotected
            raise TypeError(f"{argument} must be str or bytes, not {type(value).__name__}")
        data = os.fsencode(value)
        err = lib.cake_node_config_set_bytes(config, name.encode(), data, len(data))
        if err == lib.CAKE_ETOOBIG:
            _c.check(err, f"{argument} has {sum(other == name for other, _ in settings)} items, which are too many")
        elif err == lib.CAKE_EINVAL:  # No message may show a key.
            _c.check(err, f"each of the keys must have 32 bytes, not {len(data)}" if name == "cluster_key" else
                     f"{argument} must not contain a zero byte, but has the value {value!r}")
        _c.check(err, about=argument)
    return config
