"""The Sphinx configuration of the manual. build_site.py runs Sphinx with it."""
import pathlib
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
sys.path.insert(0, str(ROOT / "bindings/python"))

project = "Datacake"
author = copyright = "Datacake contributors"
release = ".".join(re.findall(r"#define CAKE_VERSION_[A-Z]+ (\d+)", (ROOT / "include/datacake/base.h").read_text()))
root_doc = "README"
extensions = ["myst_parser", "breathe", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]

html_theme = "furo"
html_title = f"Datacake {release}"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
html_show_sourcelink = False
smartquotes = False  # Smart quotes would turn the two hyphens of a flag into a dash.
highlight_language = "none"  # Tables in header comments are literal blocks without a language.
myst_heading_anchors = 4

breathe_default_project = "datacake"
breathe_domain_by_extension = {"h": "c"}
breathe_default_members = ("members", "undoc-members")
breathe_show_include = False
breathe_show_define_initializer = True

autodoc_mock_imports = ["datacake._native"]  # The manual builds without the compiled library.
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
