"""The modules of the package import each other in one direction, so each can be read without those above it."""

import ast
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import pytest

SOURCES = Path(__file__).parent.parent / "src"


def imports_of(path: Path, package: str, modules: set[str]) -> Iterator[str]:
    """Yields the modules that a file imports anywhere, also in a function or only for the type checker."""
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            source = resolve_name("." * node.level + (node.module or ""), package)
            for alias in node.names:
                submodule = f"{source}.{alias.name}"
                yield submodule if submodule in modules else source


def find_cycle(root: Path) -> list[str]:
    """Returns modules of which each imports the next and the last is the first again, or an empty list."""
    files = {}
    for path in root.rglob("*.py"):
        package = ".".join(path.parent.relative_to(root).parts)
        module = package if path.stem == "__init__" else f"{package}.{path.stem}"
        files[module] = (path, package)
    assert files, f"{root} has no modules"

    graph = {module: set(imports_of(path, package, set(files))) for module, (path, package) in files.items()}
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        return list(reversed(error.args[1]))
    return []


def test_imports_form_no_cycle() -> None:
    cycle = find_cycle(SOURCES)
    assert not cycle, f"{' imports '.join(cycle)}; let the lower module declare what it needs as a Protocol"


@pytest.mark.parametrize(
    "source",
    [
        "from . import upper",
        "from . import Upper",
        "import shop.upper",
        "if TYPE_CHECKING:\n    from .upper import Upper",
        "def later():\n    from shop.upper import Upper",
    ],
)
def test_each_form_of_import_counts(tmp_path: Path, source: str) -> None:
    package = tmp_path / "shop"
    package.mkdir()
    (package / "__init__.py").write_text("from .upper import Upper")
    (package / "upper.py").write_text("from .lower import Lower")
    (package / "lower.py").write_text(source)

    assert "shop.lower" in find_cycle(tmp_path)
