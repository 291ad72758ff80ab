"""What the product has, so that a run fails if a new plugin, controller, command or page has no cell."""

import re
import subprocess
import tempfile
from collections.abc import Iterator

from servers import KUORUM, run
from testbed import SetupError

from matrix.kinds import REPOSITORY, Kind, samples


def find_all(what: str, pattern: str, text: str) -> list[str]:
    if found := re.findall(pattern, text):
        return found
    raise SetupError(f"the list of {what} is not where it was: nothing matches {pattern}")


def admission_plugins() -> list[str]:
    """The binary prints no such list."""
    source = (REPOSITORY / "apiserver/admission/src/registry.rs").read_text()
    return find_all("admission plugins", r'\(\s*"(\w+)",\s+(?:On|Off)\(', source)


def pages() -> list[str]:
    """Returns the routes that are not below a group's version. The binary lists only some of them."""
    source = (REPOSITORY / "apiserver/src/routes.rs").read_text()
    return [path for path in find_all("routes", r'\.route\(\s*"([^"]+)"', source) if "{*resource}" not in path]


def authorizers() -> list[str]:
    usage = run(KUORUM, "apiserver", "--help")
    return find_all("authorizers", r"list of authorizers: ([^.]+)\.", usage)[0].replace(",", " ").split()


def controllers() -> list[str]:
    with tempfile.TemporaryDirectory() as directory:
        command = [str(KUORUM), "dev", "--data-dir", directory, "--controllers=unknown"]
        error = subprocess.run(command, capture_output=True, text=True, check=False).stderr
    return find_all("controllers", r"known controllers \((.+)\)", error)[0].split(", ")


def commands(*words: str) -> Iterator[str]:
    """Yields the commands below `kuorum WORDS` that have no subcommands."""
    _, _, listing = run(KUORUM, *words, "--help").partition("\nCommands:\n")
    subcommands = re.findall(r"^  (\S+)", listing.partition("\n\n")[0], re.MULTILINE)
    if not subcommands:
        yield " ".join(words)
    for name in subcommands:
        if name != "help":
            yield from commands(*words, name)


def operations(kinds: dict[str, Kind]) -> Iterator[str]:
    """Yields what the name of a cell must begin with, up to a colon."""
    for kind in kinds.values():
        yield from (f"{verb} {kind.resource}" for verb in kind.verbs)
        for subresource, verbs in kind.subresources.items():
            yield from (f"{verb} {kind.resource}/{subresource}" for verb in verbs)

    # A kind behind a feature gate is missing from discovery until `flags.GATES` names the gate.
    built_in = {name for api_version, name in samples() if "example.com" not in api_version}
    yield from (f"kind {name}" for name in sorted(built_in - {kind.name for kind in kinds.values()}))

    yield from (f"plugin {name}" for name in admission_plugins())
    yield from (f"authorizer {name}" for name in authorizers())
    yield from (f"controller {name.removesuffix('-controller')}" for name in controllers())
    yield from (f"page {path}" for path in pages())
    yield from commands("ctl")
