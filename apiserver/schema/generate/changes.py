"""What differs between two releases. A diff of the tables does not say it: types refer to each other by position."""

import re

from history import Types


def only_in(these: Types, others: Types) -> dict[str, list[str]]:
    both = these.keys() & others.keys()
    added = [these[name] for name in these.keys() - both]
    # Options and events are kinds of every group.
    kinds = [new.listed[0] for new in added if new.head[0] == "T" and len(new.listed) == 1]
    enums = [name for name in both if these[name].head[0] == "N"]
    return {
        "kinds": [kind for kind in kinds if not kind.endswith("List")],
        "fields": [
            f"{name}.{field} ({these[name].gates[field] or 'no gate'})"
            for name in both
            for field in these[name].fields.keys() - others[name].fields.keys()
        ],
        "enum values": [
            f"{name}: {value}" for name in enums for value in {*these[name].listed} - {*others[name].listed}
        ],
    }


def report(old: Types, new: Types, gates: list[str]) -> str:
    """`gates` describes the gates that differ."""
    sections = {f"New {what}": lines for what, lines in only_in(new, old).items()}
    sections |= {f"Removed {what}": lines for what, lines in only_in(old, new).items()}
    sections["Changed fields"] = [
        f"{name}.{field}: {' '.join(was)} -> {' '.join(now)}"
        for name in old.keys() & new.keys()
        for field, was in old[name].fields.items()
        if (now := new[name].fields.get(field, was)) != was
    ]
    sections["Changed gates"] = gates
    blocks = ["\n  ".join([f"{title} ({len(lines)})", *sorted(lines)]) for title, lines in sections.items() if lines]
    text = re.sub(r"#\((.*?)\)", r"\1", "\n".join(blocks)).replace("io.k8s.api.", "")
    return text or "No kind, field, enum value or gate has changed."
