"""Every public name has a docstring and annotations in the source, where editors and the API reference read them."""
import ast
import dataclasses
import functools
import inspect
import itertools
import sys
import unittest

import datacake
from datacake import aio


@functools.cache
def source_of(module_name):
    return ast.parse(inspect.getsource(sys.modules[module_name])).body


def definition_of(value):
    return next(node for node in source_of(value.__module__) if getattr(node, "name", None) == value.__name__)


def exports():
    """Yield the qualified name and the value of everything that the two modules export."""
    for module in datacake, aio:
        for name in module.__all__:
            yield f"{module.__name__}.{name}", getattr(module, name)


def methods_of(cls):
    """Return the definitions of the methods and properties that a class has from this package, by name."""
    return {node.name: node for base in reversed(cls.__mro__) if base.__module__.startswith("datacake.")
            for node in definition_of(base).body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}


def public_definitions():
    for name, value in exports():
        if inspect.isclass(value) or inspect.isfunction(value):
            yield name, definition_of(value)
        if inspect.isclass(value):
            for method, node in methods_of(value).items():
                if not method.startswith("_") or method.endswith("__"):
                    yield f"{name}.{method}", node


def is_annotated(function):
    parameters = [node for node in ast.walk(function.args) if isinstance(node, ast.arg)]
    return function.returns and all(node.annotation or node.arg in ("self", "cls") for node in parameters)


class PublicNames(unittest.TestCase):
    maxDiff = None

    def test_all_lists_every_public_name(self):
        for module in datacake, aio:
            public = {name for name, value in vars(module).items() if name[0] != "_" and not inspect.ismodule(value)}
            self.assertEqual(public, set(module.__all__) - {"aio"})

    def test_classes_functions_methods_and_properties_have_docstrings(self):
        self.assertEqual([name for name, node in public_definitions()
                          if not name.endswith("__") and not ast.get_docstring(node)], [])

    def test_parameters_and_results_have_annotations(self):
        self.assertEqual([name for name, node in public_definitions()
                          if not isinstance(node, ast.ClassDef) and not is_annotated(node)], [])

    def test_constants_and_type_aliases_have_docstrings(self):
        documented = {ast.unparse(node.target if isinstance(node, ast.AnnAssign) else node.targets[0])
                      for node, following in itertools.pairwise(source_of("datacake._values"))
                      if isinstance(node, ast.Assign | ast.AnnAssign) and isinstance(following, ast.Expr)}
        self.assertEqual([name for name, value in exports() if name.rpartition(".")[2] not in documented
                          and not (inspect.isclass(value) or inspect.isfunction(value) or inspect.ismodule(value))], [])

    def test_the_fields_of_value_classes_are_described(self):
        for name, value in exports():
            if dataclasses.is_dataclass(value):
                for field in inspect.get_annotations(value):
                    self.assertRegex(value.__doc__, f":param {field}:|``{field}``", name)

    def test_the_blocking_node_has_the_methods_and_summaries_of_the_asyncio_node(self):
        def summaries(cls):
            return {name: ast.get_docstring(node).splitlines()[0] for name, node in methods_of(cls).items()
                    if name[0] != "_" and name != "start"}

        self.assertEqual(summaries(datacake.Node), summaries(aio.Node))
