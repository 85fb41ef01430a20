"""What pyproject.toml cannot say: the module that cffi makes, and that one wheel serves every Python from 3.11 on."""
import setuptools  # type: ignore

setuptools.setup(cffi_modules=["native/generate.py:ffi"], options={"bdist_wheel": {"py_limited_api": "cp311"}})
