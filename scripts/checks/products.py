"""Defines the steps that check what users get: the packages, the manual, and upgrades from the released versions."""
import functools
import pathlib
from collections.abc import Iterator

from . import tree
from .builds import ARTIFACTS, BIN, BINARIES, GCC, NINJA_IN_GCC, PYTHON_ENVIRONMENT, RELEASES, WHEEL, check_upgrade
from .commands import output_of, shell, skip, succeeds
from .ctests import NOT_READ_BY_PROCESS_TESTS
from .graph import LOGS, ROOT, Inputs, Kind, Step


@functools.cache
def allows_namespaces() -> bool:
    options = ["--net", "--pid", "--fork", "true"]
    return succeeds("unshare", "--map-root-user", *options) or succeeds("unshare", *options)


def follow_pages(python_environment: pathlib.Path, pages: str, preparation: str = "") -> list[str]:
    """Follows pages of the manual as a reader would who has installed the Python package."""
    if not allows_namespaces():
        return skip("this machine does not allow network namespaces")
    return shell(f"""{preparation}
        PATH=$PWD/{python_environment}/bin:$PATH scripts/docs/run_examples.py {pages}""")


def section_python() -> Iterator[Step]:
    from_source, tutorial = LOGS / "python-from-source", "docs/start/python-tutorial.md"
    yield Step("python/tests", ["scripts/check-python", "tests", "build/gcc", PYTHON_ENVIRONMENT], needs=WHEEL,
               cost=100)
    yield Step("python/matrix", [PYTHON_ENVIRONMENT / "bin/python", "-B", "tests/operations/matrix_test.py", BIN,
                                 "--python"], needs=WHEEL)
    yield Step("python/tutorial", follow_pages(PYTHON_ENVIRONMENT, tutorial), needs=WHEEL, cost=50)
    committed = Inputs(text=tree.git("rev-parse", "HEAD^{tree}") or "")  # pip installs the last commit.
    yield Step("python/source", ["scripts/check-python", "source", "build/gcc", from_source], Kind.PARALLEL, WHEEL,
               inputs=committed)
    yield Step("python/source-tutorial", follow_pages(from_source, tutorial), needs=["python/source"], cost=50,
               inputs=committed)


def section_docs() -> Iterator[Step]:
    packaged = LOGS / "packaged-manual"  # The Debian package has only some of the files to which a page could link.
    yield Step("docs/links", shell(f"""scripts/docs/check_links.py .
        rm -rf {packaged}; mkdir {packaged}
        cp -r --parents $(cat packaging/debian/datacake.docs) \\
            $(sed -n 's| usr/share/doc/.*||p' packaging/debian/datacake.install) {packaged}
        scripts/docs/check_links.py {packaged}"""))
    yield Step("docs/site", ["scripts/docs/build_site.py", "build/site-work", "build/site"], Kind.COMPUTING, cost=50)
    yield Step("docs/tables", ["scripts/docs/reference.py", BIN, "--check"], needs=GCC)
    yield Step("docs/demo", ["scripts/demo", "build/gcc"], needs=GCC, cost=50)
    tutorials = ("docs/start/{quick-start,c-tutorial,group-tutorial,search-tutorial,python-store-tutorial}.md "
                 "docs/library/{python-groups,services}.md")
    for name, pages in ("readme", "README.md"), ("tutorials", tutorials):
        install = f"""prefix=$PWD/{LOGS}/{name}-prefix
            cmake --install build/gcc --prefix "$prefix" >/dev/null
            export PATH=$prefix/bin:$PATH PKG_CONFIG_PATH=$prefix/lib/pkgconfig LD_LIBRARY_PATH=$prefix/lib"""
        yield Step(f"docs/{name}", follow_pages(PYTHON_ENVIRONMENT, pages, install), needs=WHEEL, cost=100)


def section_release() -> Iterator[Step]:
    def test(name: str, *arguments: object) -> list[object]:
        return ["python3", "-B", f"tests/release/{name}_test.py", *arguments]

    tools = LOGS / "chart-tools"
    yield Step("release/tarball", test("cluster", "tarball", ARTIFACTS, "/"), needs=BINARIES)
    yield Step("release/image", test("cluster", "image", ARTIFACTS), needs=BINARIES)
    yield Step("release/chart", test("chart", tools), Kind.COMPUTING, cost=100)
    yield Step("release/pods", test("pods", ARTIFACTS, tools), needs=[*BINARIES, "release/chart"], cost=50)


def section_debian() -> Iterator[Step]:
    root = LOGS / "debian-root"
    yield Step("debian/make", ["scripts/check-debian", "make", root], cost=1000)
    yield Step("debian/build", ["scripts/check-debian", "build", root], Kind.PARALLEL, ["debian/make"])
    yield Step("debian/tests", ["scripts/check-debian", "tests", root], needs=["debian/build"], cost=100)
    yield Step("debian/tarball", ["scripts/check-debian", "tarball", root, ARTIFACTS], needs=["debian/make", *BINARIES])
    yield Step("debian/server", ["scripts/check-debian", "server", root], needs=["debian/build"],
               after=["debian/tests", "debian/tarball"])
    yield Step("debian/remove", ["rm", "-rf", root], is_reusable=False,
               after=[f"debian/{name}" for name in ("make", "tests", "tarball", "server")])


def section_install() -> Iterator[Step]:
    yield Step("install/all", ["scripts/check-install", "build/gcc", LOGS / "prefix"], needs=GCC, lock=NINJA_IN_GCC,
               cost=100)
    yield Step("install/without-redis", ["scripts/check-without-redis", "build/gcc", LOGS / "without-redis"], needs=GCC)


def section_upgrade() -> Iterator[Step]:
    inputs = Inputs((f"{BIN}/datacake",), ignored=NOT_READ_BY_PROCESS_TESTS)
    for release in RELEASES:
        yield Step(f"upgrade/{release}-headers", check_upgrade("headers", release), Kind.COMPUTING, cost=1000)
        yield Step(f"upgrade/{release}-samples", check_upgrade("samples", release), needs=GCC, cost=20)
        build, wheel = f"upgrade/{release}-build", f"upgrade/{release}-wheel"
        for line in output_of(*check_upgrade("list", release)).splitlines():
            step, *name = line.split()
            needs = [wheel] if step.startswith("python") else [build, *WHEEL] if step == "wheel" else [build]
            yield Step("-".join([f"upgrade/{release}", step, *name]), check_upgrade(step, release, *name),
                       needs=[*needs, *GCC], cost=20, inputs=inputs,
                       environment={"DATACAKE_PYTHON": str(ROOT / PYTHON_ENVIRONMENT / "bin/python")})
