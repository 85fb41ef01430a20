"""Exits with 0 if today's tree has a test with the same code as a released test. Usage: unchanged.py RELEASED_TESTS FILE

RELEASED_TESTS is the folder `tests` of the released version, and FILE is a test in that folder or below it.

The code of a Python test includes the test modules that it imports. The comparison ignores in which file or folder the
code is, and the modules that only start clusters and connect to them."""
import ast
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


def code_of(file: pathlib.Path, tests: pathlib.Path) -> set[str]:
    """Returns the statements of a file, and of the modules that it imports from its own folder or from `tests`."""
    statements = ast.parse(file.read_text()).body
    code = {ast.dump(statement) for statement in statements if not is_about_location(statement)}
    modules = {statement.module for statement in statements if isinstance(statement, ast.ImportFrom) and statement.module}
    for module in modules - IGNORED_MODULES:
        for path in {folder / f"{module.replace('.', '/')}.py" for folder in (file.parent, tests)}:
            if path.exists():
                code |= code_of(path, tests)
    return code


def is_unchanged(released_tests: pathlib.Path, released: pathlib.Path) -> bool:
    todays = next((path for folder in FOLDERS if (path := TESTS / folder / released.name).exists()), None)
    if todays is None:
        return False
    if released.suffix != ".py":
        return released.read_bytes() == todays.read_bytes()
    return code_of(released, released_tests) == code_of(todays, TESTS)


if __name__ == "__main__":
    sys.exit(0 if is_unchanged(pathlib.Path(sys.argv[1]), pathlib.Path(sys.argv[2])) else 1)
