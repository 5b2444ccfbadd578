"""Finds the changes to the Python and TypeScript libraries that would break a program written against a release.

Each function takes the directories of the released and the current package, and describes the breaks.
"""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import griffe


def python_breaks(released: Path, current: Path) -> list[str]:
    old, new = (griffe.load("weir_queue", search_paths=[tree / "src"], resolve_aliases=True) for tree in (released, current))
    breaks = list(griffe.find_breaking_changes(old, new))
    for path in sorted(set(option_classes(old))):
        if (name := path.removeprefix("weir_queue.")).rpartition(".")[2] not in old.members:
            try:
                breaks += griffe.find_breaking_changes(old[name], new[name])
            except KeyError:
                return [f"{path} has moved, so its options cannot be compared; import it there"]
    return [f"{each.obj.path}: {each.kind.value}" for each in breaks if not is_internal(each)]


def is_internal(change: griffe.Breakage) -> bool:
    if change.kind == griffe.BreakageKind.PARAMETER_CHANGED_DEFAULT:
        # The private fields of a dataclass are parameters of its __init__.
        return bool(change.old_value.name.startswith("_"))
    # The "value" of an instance attribute is the expression that __init__ assigns to it.
    return change.kind == griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE


def option_classes(package: griffe.Object | griffe.Alias) -> Iterator[str]:
    """The classes in `**options: Unpack[...]`. Their keys are public, even if they are not exported themselves."""
    for exported in (member for member in package.members.values() if member.is_public):
        for function in [exported, *exported.all_members.values()]:
            # A submodule also lists what it imports from other packages.
            if isinstance(function, griffe.Alias) and not function.target_path.startswith("weir_queue."):
                continue
            for parameter in getattr(function, "parameters", []) if function.is_function else []:
                match parameter.annotation:
                    case griffe.ExprSubscript(left=griffe.ExprName(name="Unpack"), slice=griffe.ExprName() as options):
                        yield options.canonical_path


def typescript_breaks(released: Path, current: Path) -> list[str]:
    (released / "node_modules").symlink_to(current / "node_modules")
    command: list[str | Path] = ["node", Path(__file__).with_name("typescript_api.mjs"), released, current]
    return subprocess.check_output(command, text=True).splitlines()


LIBRARIES = {"python": python_breaks, "typescript": typescript_breaks}
