"""What differs between two catalogs. Their diff does not say it: types refer to each other by position."""
import re
from dataclasses import dataclass, field


@dataclass
class Type:
    kinds: set[str] = field(default_factory=set)
    values: set[str] = field(default_factory=set)
    fields: dict[str, str] = field(default_factory=dict)


def read(catalog: str) -> dict[str, Type]:
    rows = [line.split("\t") for line in catalog.splitlines()]
    names = [row[2] for row in rows if row[0] != "F"]
    types: dict[str, Type] = {}
    current = Type()
    for tag, name, *rest in rows:
        if tag == "F":
            current.fields[name] = re.sub(r"#(\d+)", lambda position: names[int(position[1])], " ".join(rest))
            continue
        listed = set(re.findall(r"[^;|]+", rest[2]))
        # Options and events are kinds of every group.
        kinds = {kind for kind in listed if len(listed) == 1 and not kind.endswith("List")}
        current = types[name.removeprefix("io.k8s.")] = Type(kinds=kinds) if tag == "T" else Type(values=listed)
    return types


def only_in(these: dict[str, Type], others: dict[str, Type]) -> dict[str, list[str]]:
    both = these.keys() & others.keys()
    return {
        "kinds": [kind for name in these.keys() - both for kind in these[name].kinds],
        "fields": [f"{name}.{key}" for name in both for key in these[name].fields.keys() - others[name].fields.keys()],
        "enum values": [f"{name}: {value}" for name in both for value in these[name].values - others[name].values],
    }


def report(before: str, after: str) -> str:
    old, new = read(before), read(after)
    sections = {f"New {what}": lines for what, lines in only_in(new, old).items()}
    sections |= {f"Removed {what}": lines for what, lines in only_in(old, new).items()}
    sections["Changed fields"] = [f"{name}.{key}: {was} -> {now}" for name in old.keys() & new.keys()
                                  for key, was in old[name].fields.items() if (now := new[name].fields.get(key, was)) != was]
    blocks = ["\n  ".join([f"{title} ({len(lines)})", *sorted(lines)]) for title, lines in sections.items() if lines]
    return "\n".join(blocks) or "No kind, field or enum value has changed."
