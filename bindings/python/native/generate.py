"""Describes the module datacake._native to cffi: library.cdef, the glue, and a gate around each call with a handle.

setup.py compiles `ffi` against the installed libraries. CMake runs `generate.py FILE`, which only writes the C source.
"""
import pathlib
import re
import shlex
import subprocess
import sys

import cffi  # type: ignore

HERE = pathlib.Path(__file__).parent
LIBRARIES = ("datacake >= 0.2", "datacake-instance")


def flags(kind: str) -> list[str]:
    """Return the flags for the installed libraries. The module can do without libdatacake-http."""
    try:
        has_http = subprocess.run(["pkg-config", "--exists", "datacake-http"], check=False).returncode == 0
        command = ["pkg-config", kind, *LIBRARIES, *(["datacake-http"] if has_http else [])]
        missing = [] if has_http or kind != "--cflags" else ['-DMISSING_HTTP_PACKAGES="libdatacake-dev"']
        return shlex.split(subprocess.check_output(command, text=True, stderr=subprocess.PIPE)) + missing
    except (OSError, subprocess.CalledProcessError):
        raise SystemExit("datacake: pkg-config finds no libdatacake-instance: run `make install` in Datacake's source, "
                         "set PKG_CONFIG_PATH, or run `pip install .` at the root of the source") from None


def gated(result: str, name: str, parameters: str) -> tuple[str, str]:
    """The head and the body of gated_NAME."""
    kinds = [kind.strip() for kind in parameters.split(",")]
    names = [f"a{i}" for i in range(len(kinds))]
    call = f"{name}({', '.join(names)})"
    head = f"int64_t gated_{name}(gate_t *gate, {', '.join(map(' '.join, zip(kinds, names)))})"
    return head, f"""{{
        if (!gate_enter(gate))
            return CAKE_ECLOSED;
        int64_t result = {f"({call}, 0)" if result == "void" else call};
        gate_count(gate, -1);
        return result;
    }}"""


def read_all(first: str) -> list[str]:
    """Returns the text of the file `first`, and then of all other files with its suffix."""
    paths = sorted(HERE.glob(f"*{pathlib.Path(first).suffix}"), key=lambda path: (path.name != first, path.name))
    return [path.read_text() for path in paths]


parts = [text.partition("/* Behind a gate") for text in read_all("library.cdef")]
free, guarded = "".join(part[0] for part in parts), "".join(part[2] for part in parts)
gates = [gated(*function) for function in re.findall(r"^(\w+) (\w+)\(([^)]*)\);", guarded, re.MULTILINE)]

ffi = cffi.FFI()
ffi.cdef(free + "".join(read_all("glue.h")) + "".join(f"{head};\n" for head, _ in gates))
source = "".join(read_all("glue.c")) + "".join(f"static {head}\n{body}\n" for head, body in gates)
if __name__ == "__main__":
    ffi.set_source("datacake._native", source)
    ffi.emit_c_code(sys.argv[1])
else:
    ffi.set_source("datacake._native", source, include_dirs=[str(HERE)], extra_link_args=flags("--libs"),
                   extra_compile_args=[*flags("--cflags"), "-O1", "-g0", "-Werror=incompatible-pointer-types"])
