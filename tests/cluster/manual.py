"""Takes commands from the manual, so that the test fails if they stop working."""

import re

from .shell import ROOT, expect


def commands(heading: str, page: str = "clusters.md") -> list[str]:
    """Returns the commands between a heading and the next one, without their prompts and comments."""
    sections = re.split(r"^##+ ", (ROOT / "docs" / page).read_text(), flags=re.MULTILINE)
    text = "".join(section for section in sections if section.startswith(f"{heading}\n"))
    blocks = "".join(re.findall(r"```console\n(.*?)```", text, flags=re.DOTALL)).replace("\\\n", " ")

    found = re.findall(r"^ *[$#] (.*?)(?: +# .*)?$", blocks, flags=re.MULTILINE)
    expect(found, f"{page} has no commands under {heading!r}")
    return found


def command(heading: str, start: str, page: str = "clusters.md") -> str:
    """Returns the first command of a section that has this start."""
    found = [line for line in commands(heading, page) if line.startswith(start)]
    expect(found, f"{page} has no `{start}` under {heading!r}")
    return found[0]
