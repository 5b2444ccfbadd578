"""The Lua scripts, which the TypeScript library ships too. Each file describes its arguments."""

from importlib import resources


def source(name: str) -> bytes:
    return resources.files(__package__).joinpath(f"{name}.lua").read_bytes()


def as_function(name: str, script: bytes) -> bytes:
    return b"local function %b(KEYS, ARGV)\n%b\nend\n" % (name.encode(), script)


SETUP, CANCEL, MANAGE, ONCE = map(source, ["setup", "cancel", "manage", "once"])
SETUP_WHEN_FULL = b"#!lua flags=allow-oom\n" + SETUP
MANAGE_WITH_REPLAY = as_function("replay", source("replay")) + MANAGE


def once(script: bytes) -> bytes:
    return as_function("change", script) + ONCE
