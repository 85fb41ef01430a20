"""Prints the cases of a released Python test that today's tree does not have with the same code.

Usage: distinct_cases.py RELEASED_TESTS FILE

RELEASED_TESTS is the folder `tests` of the released version, and FILE is a test in that folder or below it.

The code of a case is its function, every statement at the top level that is not a definition, and all definitions that
those statements use, also in imported test modules. The comparison ignores in which file or folder the code is, and the
modules that only start clusters and connect to them."""
import ast
import collections
import pathlib
import sys

TESTS = pathlib.Path(__file__).resolve().parents[1]
FOLDERS = (".", "groups", "http", "operations", "redis")
IGNORED_MODULES = {"processes", "redis_client", "support.cluster", "support.redis_client", "support.servers"}


def is_about_location(statement: ast.stmt) -> bool:
    """Docstrings, imports, and the paths that a module derives from its own path depend on the module's folder."""
    if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant):
        return True
    if isinstance(statement, ast.Expr | ast.Assign):
        return "__file__" in ast.dump(statement)
    return isinstance(statement, ast.Import | ast.ImportFrom)


def defined_name(statement: ast.stmt) -> str | None:
    match statement:
        case ast.FunctionDef(name=name) | ast.ClassDef(name=name) | ast.Assign(targets=[ast.Name(id=name)]):
            return name
    return None


def statements_of(file: pathlib.Path, tests: pathlib.Path) -> list[ast.stmt]:
    """Returns the statements of a file, and of the modules that it imports from its own folder or from `tests`."""
    own = ast.parse(file.read_text()).body
    statements = [statement for statement in own if not is_about_location(statement)]
    modules = {statement.module for statement in own if isinstance(statement, ast.ImportFrom) and statement.module}
    for module in modules - IGNORED_MODULES:
        for path in {folder / f"{module.replace('.', '/')}.py" for folder in (file.parent, tests)}:
            if path.exists():
                statements += statements_of(path, tests)
    return statements


def cases_of(file: pathlib.Path, tests: pathlib.Path) -> dict[str, set[str]]:
    """Returns the code of each case. All definitions of a name count as used, in whichever module they are."""
    code: dict[str | None, set[str]] = collections.defaultdict(set)
    uses: dict[str | None, set[str]] = collections.defaultdict(set)
    for statement in statements_of(file, tests):
        code[defined_name(statement)].add(ast.dump(statement))
        uses[defined_name(statement)] |= {node.id for node in ast.walk(statement) if isinstance(node, ast.Name)}

    def code_of(case: str) -> set[str]:
        names: set[str | None] = {case, None}  # The statements that define no name run before every case.
        while further := {used for name in names for used in uses[name]} - names:
            names |= further
        return {text for name in names for text in code[name]}

    own = ast.parse(file.read_text()).body
    imported = [alias.name for statement in own if isinstance(statement, ast.ImportFrom) for alias in statement.names]
    return {name: code_of(name) for name in [*map(defined_name, own), *imported] if name and name.startswith("test_")}


def distinct_cases(released_tests: pathlib.Path, file: pathlib.Path, tests: pathlib.Path = TESTS) -> list[str]:
    released = cases_of(file, released_tests)
    assert released, f"{file} has no function whose name starts with test_"
    path = next(filter(pathlib.Path.exists, (tests / folder / file.name for folder in FOLDERS)), None)
    today = cases_of(path, tests) if path else {}
    return [case for case, code in released.items() if code != today.get(case)]


if __name__ == "__main__":
    print(*distinct_cases(pathlib.Path(sys.argv[1]), pathlib.Path(sys.argv[2])))
