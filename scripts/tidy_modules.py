"""The rules for the modules within a layer, which scripts/tidy checks. cmake/layer.cmake describes their rows."""
import dataclasses
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping

PROGRAM = "apps/datacake"
# The rows of all layers but these must not allow a cycle. The modules of these layers are ordered too, but include each
# other's structs. They call a later module only through the functions that UPWARD_CALLS lists.
CYCLIC_LAYERS = {"src/store", "src/group", "src/sim"}
UPWARD_CALLS = "scripts/upward-calls"
# The store's own folder comes after its modules. The own folder of the other layers is a core that all modules use.
LAYER_WITH_LAST_FOLDER = "src/store"


@dataclasses.dataclass
class Module:
    path: str  # This is the folder of the module, unless the module has a list of files.
    files: list[str]
    sees: list[str]

    @property
    def layer(self) -> str:
        return layer_of(self.path)

    def __str__(self) -> str:
        return self.path.removeprefix("src/")


def layer_of(path: str) -> str:
    return "/".join(path.split("/")[:2])


class Modules:
    def __init__(self, cmake_lists: str) -> None:
        self.by_path: dict[str, Module] = {}
        row = r"^cake_module\((\S+)\s+(?:FILES\s([^)]*?)\s)?SEES\s*([^)]*)\)"
        for name, files, sees in re.findall(row, re.sub(r"#.*", "", cmake_lists), re.MULTILINE):
            path = name if name.startswith(PROGRAM) else f"src/{name}"
            self.by_path[path] = Module(path, [f"{posixpath.dirname(path)}/{file}" for file in files.split()],
                                        sees.split())
        for module in self.by_path.values():
            module.sees = [self.resolve(module, name) for name in module.sees]
        self.by_file = {file: module for module in self.by_path.values() for file in module.files}

    def resolve(self, module: Module, name: str) -> str:
        sibling = f"{posixpath.dirname(module.path)}/{name}"
        return module.layer if name == ".." else sibling if sibling in self.by_path else f"{module.layer}/{name}"

    def find(self, file: str) -> Module | None:
        """Returns the module of a file. A folder without a row belongs to the module around it."""
        folder = posixpath.dirname(file)
        while folder and folder not in self.by_path:
            folder = posixpath.dirname(folder)
        return self.by_file.get(file) or self.by_path.get(folder)

    def may_use(self, file: str, other_file: str) -> bool:
        module, other = self.find(file), self.find(other_file)
        if module is None or layer_of(other_file) != module.layer:
            return True
        return other is module or (other.path if other else module.layer) in module.sees

    def check_include(self, file: str, header: str) -> str | None:
        """Returns the finding about an #include with quotes, if there is one."""
        included = f"{PROGRAM}/{header}" if file.startswith(PROGRAM) else f"src/{header}"
        if layer_of(file) == "src/resp" and re.match(r"store/\w+/", header):
            return f"the Redis port uses store/frontend.h, not {header}"
        return None if self.may_use(file, included) else f"module {self.find(file)} may not include {header}"

    def check_order(self, files: Iterable[str]) -> Iterator[str]:
        """Every subfolder of a layer with modules has a row. In a layer without cycles, the layer's own folder has a
        row too, and a module sees only the modules of earlier rows."""
        earlier: set[str] = set()
        for module in self.by_path.values():
            for path in module.sees:
                if module.layer not in CYCLIC_LAYERS and path not in earlier:
                    yield f"CMakeLists.txt: module {module} sees {path}, which has no earlier row and may form a cycle"
            earlier.add(module.path)
        layers = {module.layer for module in self.by_path.values()}
        for file in files:
            if layer_of(file) in layers and posixpath.dirname(file) not in CYCLIC_LAYERS and self.find(file) is None:
                yield f"{file}: no cake_module row of CMakeLists.txt has this folder"

    def check_calls(self, calls: Mapping[str, Mapping[str, str]]) -> Iterator[str]:
        """`calls` has the symbols that each file uses, with the files that define them. A declaration without a header
        could bypass the check of the includes."""
        for file, owners in calls.items():
            for symbol, owner in owners.items():
                if not self.may_use(file, owner):
                    yield f"{file}: module {self.find(file)} may not use {symbol} of {owner}"

    def check_upward_calls(self, calls: Mapping[str, Mapping[str, str]], listing: str) -> Iterator[str]:
        ranks = {module.path: rank for rank, module in enumerate(self.by_path.values())}
        allowed = {(module, symbol) for module, _, symbol in
                   (line.partition(" ") for line in listing.splitlines() if not line.startswith("#"))}
        built, used = set(), set()
        for file, owners in calls.items():
            module = self.find(file)
            if module is None or module.layer not in CYCLIC_LAYERS:
                continue
            built.add(str(module))
            for symbol, owner in owners.items():
                other = self.find(owner)
                is_later = ranks[other.path] > ranks[module.path] if other else module.layer == LAYER_WITH_LAST_FOLDER
                if layer_of(owner) == module.layer and is_later:
                    used.add((str(module), symbol))
        for name, symbol in sorted(used - allowed):
            yield f"module {name} calls {symbol} of a later module; move that function, or reach it through a callback"
        for name, symbol in sorted(allowed - used):
            if name in built:
                yield f"{UPWARD_CALLS}: module {name} no longer calls {symbol}; delete that line"
