"""Checks that CI omits a case of a released test only if nothing that the case runs has changed.

ctest: no-asan no-tsan: the test starts no program of the build
"""
import pathlib
import sys
import tempfile

sys.path.append(str(pathlib.Path(__file__).resolve().parent / "upgrade"))
from distinct_cases import distinct_cases

FILES = {
    "helpers.py": "LIMIT = 1\ndef fill(): return LIMIT\ndef unused(): pass\ndef test_imported(): return 'imported'\n",
    "a_test.py": "'''The docstring.'''\nfrom helpers import fill, test_imported\nprint('prepared')\n"
                 "def test_filling(): fill()\ndef test_alone(): return 'alone'\n",
}


def changed_cases(old: str, new: str) -> set[str]:
    assert any(old in text for text in FILES.values()), old
    with tempfile.TemporaryDirectory() as released, tempfile.TemporaryDirectory() as today:
        for file, text in FILES.items():
            pathlib.Path(released, file).write_text(text)
            pathlib.Path(today, file).write_text(text.replace(old, new))
        return set(distinct_cases(pathlib.Path(released), pathlib.Path(released, "a_test.py"), pathlib.Path(today)))


assert changed_cases("The docstring.", "Other words.") == set()
assert changed_cases("def unused(): pass", "def unused(): return 1") == set()
assert changed_cases("'alone'", "'changed'") == {"test_alone"}
assert changed_cases("test_alone", "test_renamed") == {"test_alone"}
assert changed_cases("'imported'", "'changed'") == {"test_imported"}
assert changed_cases("LIMIT = 1", "LIMIT = 2") == {"test_filling"}
assert changed_cases("'prepared'", "'changed'") == {"test_filling", "test_alone", "test_imported"}
