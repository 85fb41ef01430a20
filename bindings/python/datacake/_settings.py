"""The settings that the cluster stores, with the functions of datacake/instance.h."""
import dataclasses
from typing import Any

from . import _c
from ._c import ffi, lib
from ._runtime import Runtime, through
from ._waiting import on_own_thread


@dataclasses.dataclass(frozen=True)
class Setting:
    """A cluster setting, which :meth:`Node.settings` returns.

    :param value: The value, as ``datacake config`` shows it.
    :param stored: ``True`` if the cluster stores the value, and ``False`` if it comes from the arguments of this node.
    """

    value: str
    stored: bool


@ffi.def_extern()  # type: ignore[misc]
def on_setting(setting: Any, settings: Any) -> None:
    ffi.from_handle(settings)[_c.text(setting.name)] = Setting(_c.text(setting.value), setting.is_stored)


def read_settings(runtime: Runtime) -> dict[str, Setting]:
    settings: dict[str, Setting] = {}
    runtime.call("instance_list_settings", runtime.instance[0], lib.on_setting, ffi.new_handle(settings))
    return settings


def _c_string(text: str) -> bytes:
    if "\0" in text:
        raise ValueError("the name and the value of a setting must not contain a zero character")
    return _c.encode(text)


async def change_setting(runtime: Runtime, name: str, value: str | None) -> None:
    """The change runs on a thread of its own, so that the caller can be interrupted. The change then continues."""
    arguments = _c_string(name), ffi.NULL if value is None else _c_string(value)

    def change() -> None:
        outcome = _c.sized("cake_cluster_outcome_t")
        err = through(runtime.gate, "instance_set_setting", runtime.instance[0], *arguments, outcome)
        _c.check(err, _c.text(outcome.message))

    runtime.check_may_wait()
    await on_own_thread(change)
