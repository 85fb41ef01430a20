"""What pyproject.toml cannot say: the module that cffi makes, and that one wheel serves every Python from 3.15 on."""
import os

import setuptools  # type: ignore

# Only scripts/wheel adds the server to the package.
scripts = ["command/datacake"] if os.path.exists("datacake/bin/datacake") else []

setuptools.setup(cffi_modules=["native/generate.py:ffi"], options={"bdist_wheel": {"py_limited_api": "cp315"}},
                 scripts=scripts)
