#!/usr/bin/env python3
"""Builds the manual as a searchable HTML site. Usage: build_site.py WORK OUT

The pages in docs/ are plain Markdown without Sphinx directives. This script copies them to WORK and adds what only
the site needs: the navigation, which follows the lists in docs/README.md, a page for each example, and the API
reference, which Doxygen extracts from the headers and autodoc from the Python package. Any warning fails the build.
The first run installs Sphinx beside WORK."""
import os
import pathlib
import re
import shutil
import subprocess
import sys
import venv

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
LINK_TO_SOURCE = re.compile(r"(\]\([^)\s]+\.(?:h|c|cpp|py))\)")
LANGUAGES = {".c": "c", ".cpp": "cpp", ".py": "python"}


def files(*patterns: str) -> list[pathlib.Path]:
    """Returns the matching files of the source tree, relative to its root."""
    return sorted(path.relative_to(ROOT) for pattern in patterns for path in ROOT.glob(pattern))


def toctree(pages: list[str], caption: str = "") -> str:
    options = ":hidden:\n" + (f":caption: {caption}\n" if caption else "")
    return "\n```{toctree}\n" + options + "\n" + "".join(f"{page}\n" for page in pages) + "```\n"


def navigation() -> str:
    """Turns each section of docs/README.md into a group of the sidebar."""
    groups = [toctree(["docs/README"])]
    for section in (ROOT / "docs/README.md").read_text().split("\n## ")[1:]:
        links = re.findall(r"^- \[[^]]*\]\(([^)#]*)\.md\)", section, re.MULTILINE)
        if links:
            groups.append(toctree([os.path.normpath(f"docs/{link}") for link in links], section.partition("\n")[0]))
    return "".join(groups)


def pages() -> dict[str, str]:
    """Returns the text of every page of the site, by file name. The page of a source file NAME is NAME.md."""
    found = {str(path): LINK_TO_SOURCE.sub(r"\1.md)", (ROOT / path).read_text()).replace("](LICENSE)", "](LICENSE.md)")
             for path in files("*.md", "docs/**/*.md")}
    found["LICENSE.md"] = "---\norphan: true\n---\n# License\n\n" + (ROOT / "LICENSE").read_text()
    found |= {str(path): (ROOT / path).read_text() for path in files("docs/**/*.svg")}
    headers = files("include/datacake/*.h")
    for path in headers:
        found[f"{path}.md"] = f"# {path.name}\n\n```{{doxygenfile}} {path.name}\n```\n"
    for path in files("examples/*.c", "examples/*.cpp", "bindings/python/examples/*.py"):
        listing = f"````{LANGUAGES[path.suffix]}\n{(ROOT / path).read_text()}````\n"
        found[f"{path}.md"] = f"---\norphan: true\n---\n# {path}\n\n{listing}"
    found["README.md"] += navigation()
    found["docs/reference/c-api.md"] += toctree([f"/{path}" for path in headers])
    found["docs/reference/python-api.md"] += "\n```{eval-rst}\n" + (HERE / "python-api.rst").read_text() + "```\n"
    return found


def install_sphinx(environment: pathlib.Path) -> pathlib.Path:
    """Installs Sphinx into the virtual environment, unless it has the required versions. Returns Sphinx's command."""
    required, installed = HERE / "requirements.txt", environment / "requirements.txt"
    if not installed.exists() or installed.read_text() != required.read_text():
        venv.create(environment, clear=True, with_pip=True)
        subprocess.run([environment / "bin/pip", "install", "--quiet", "--requirement", required], check=True)
        required.copy(installed)
    return environment / "bin/sphinx-build"


def main(work: pathlib.Path, out: pathlib.Path) -> int:
    for folder in (work, out):
        shutil.rmtree(folder, ignore_errors=True)
    for name, text in pages().items():
        page = work / "source" / name
        page.parent.mkdir(parents=True, exist_ok=True)
        page.write_text(text)
    for path in files("docs/**/*.png"):
        shutil.copy(ROOT / path, work / "source" / path)
    environment = {**os.environ, "DOXYGEN_OUT": str(work), "PYTHONDONTWRITEBYTECODE": "1"}
    sphinx = [str(install_sphinx(work.with_name("sphinx"))), "-q", "-W", "-j", "auto", "-c", str(HERE),
              "-d", str(work / "doctrees"), "-D", f"breathe_projects.datacake={work}/xml", str(work / "source"),
              str(out)]
    for command in (["doxygen", str(HERE / "Doxyfile")], sphinx):
        if subprocess.run(command, cwd=ROOT, env=environment, check=False).returncode != 0:
            return 1
    shutil.copy(out / "README.html", out / "index.html")
    print(f"The manual is in {out / 'index.html'}")
    return 0


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit(main(pathlib.Path(sys.argv[1]).resolve(), pathlib.Path(sys.argv[2]).resolve()))
