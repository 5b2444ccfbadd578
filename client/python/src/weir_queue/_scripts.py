"""The Lua scripts, which the TypeScript library ships too. Each file describes its arguments."""

from importlib import resources


def source(name: str) -> bytes:
    return resources.files(__package__).joinpath(f"{name}.lua").read_bytes()


def as_function(name: str, script: bytes) -> bytes:
    return b"local function %b(KEYS, ARGV)\n%b\nend\n" % (name.encode(), script)


COMMON, CANCEL, ONCE = map(source, ["common", "cancel", "once"])
SETUP = COMMON + source("setup")
SETUP_WHEN_FULL = b"#!lua flags=allow-oom\n" + SETUP
MANAGE = COMMON + source("manage")
MANAGE_WITH_REPLAY = COMMON + as_function("replay", source("retention") + source("replay")) + source("manage")


def once(script: bytes) -> bytes:
    return as_function("change", script) + ONCE
