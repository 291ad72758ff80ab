#!/usr/bin/env python3
"""Writes the rules of upstream's declarative validation tags to ../../kinds/src/declarative/rules.tsv.

A line has a definition, a field and its rules, separated by tabs. A field has a line if a rule is enforced on it or
below it, so validation visits no other field. Fields and rules are in the order in which upstream checks them.
`metadata.name` is a field of the struct in `metadata`. A rule is a tag without `+k8s:`, except for these:

    alpha:rule, beta:rule   the rule's stage, if it is not stable
    promoted:rule           it is stable, but an earlier release had it as beta, and so has a hand-written twin
    Gate?rule, !Gate?rule   the rule applies while the gate is on, or off
    each:rule, eachKey:rule it applies to each item of a list or value of a map, or to each key of a map
    enum=A|B                the values of the field's type
    custom=Type.field       a rule that upstream writes by hand
    key=a,b, key            these fields, or its whole value, identify an item, also across an update
    unique=a,b, unique      items differ in these fields, or as a whole
    atMostOne=a:X|Y         a list has an item whose field `a` is X, or one where it is Y, but not both
    onlyIf=a:X              the field is forbidden unless its sibling `a` is X
    exactlyIf=a:X           the same, and then it is required
    requires=a, forbids=a   while the field is set, its sibling `a` is required, or forbidden
    in=span                 the releases that have the line, as in history.py

The sources must be those of the catalog's latest release. The lines of earlier releases stay.
"""

import argparse
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import catalog
import gates
import history

HERE = Path(__file__).resolve().parent
OUT = HERE.parents[1] / "kinds/src/declarative/rules.tsv"
STAGED = re.compile(r"(alpha|beta)\(.*?\)=\+k8s:(.*)")
CONDITIONAL = re.compile(r"if(Enabled|Disabled)\((\w+)\)=\+k8s:(.*)")
SUBFIELD = re.compile(r"subfield\((\w+)\)=\+k8s:(.*)")
DEPENDENT = re.compile(r"dependent(Required|Forbidden)\((\w+)\)")
MODE = re.compile(r"ifMode\((\w+)\)=\+k8s:(optional|required)")
ITEM = re.compile(r"item\((\w+): (\w+)\)=\+k8s:zeroOrOneOfMember")
# The tags that are no rule, or only a part of one.
SKIPPED = re.compile(
    r"listType|listMapKey|unique|customUnique|item\(|subfield|modeDiscriminator|.*opaqueType|conversion-gen|deprecated"
)
# The earlier names of types that got another one when they moved.
RENAMED = {"WorkloadTopologyConstraint": "TopologyConstraint"}
# Only a field of an unbuilt gate leads to these, and they have rules that nothing else needs.
UNREACHABLE = {
    "io.k8s.api.authorization.v1.ConditionsAwareDecision",
    "io.k8s.api.core.v1.SecurityProfileOCI",
    "io.k8s.api.core.v1.SecurityProfileOCIBase",
}
# Every kind, or many, refer to these.
META = tuple(
    f"io.k8s.apimachinery.pkg.apis.meta.v1.{name}"
    for name in ("Condition", "ManagedFieldsEntry", "ObjectMeta", "OwnerReference")
)
# An alpha rule is not enforced, but one of these still ends the validation of its field.
STOPPING = re.compile(r"alpha:(forbidden|immutable|maxItems|required|update)")
# The rules that reject nothing.
PASSIVE = re.compile(r"(beta:)?(!?\w+\?)?(optional|key\b|unionDiscriminator)")

# A field and its rules.
Line = tuple[str, ...]


class Tag(NamedTuple):
    stage: str
    """`alpha:`, `beta:` or nothing."""
    text: str


def tags_of(markers: dict[str, list[str]]) -> list[Tag]:
    """validation-gen sorts the tags by their outermost name, so those of one stage keep their order."""
    tags = []
    for key in sorted((key for key in markers if key.startswith("k8s:")), key=lambda key: key.partition("(")[0]):
        for value in markers[key]:
            text = (f"{key}={value}" if value else key).removeprefix("k8s:").partition(" #")[0].strip().replace('"', "")
            staged = STAGED.fullmatch(text)
            tags.append(Tag(f"{staged[1]}:", staged[2]) if staged else Tag("", text))
    return tags


def has_tag(field: Any, ending: str) -> bool:
    return any(tag.text.endswith(ending) for tag in tags_of(field.markers))


def json_name(field: Any) -> str:
    return str(field.tags["json"].partition(",")[0])


def rule_of(text: str) -> str:
    if conditional := CONDITIONAL.fullmatch(text):
        return f"{'!' if conditional[1] == 'Disabled' else ''}{conditional[2]}?{rule_of(conditional[3])}"
    if dependent := DEPENDENT.fullmatch(text):
        return f"{'requires' if dependent[1] == 'Required' else 'forbids'}={dependent[2]}"
    return text.replace("eachVal=+k8s:", "each:").replace("eachKey=+k8s:", "eachKey:")


def own_rules(owner: Any, field: Any, tags: list[Tag]) -> Iterator[str]:
    for stage, text in tags:
        if mode := MODE.fullmatch(text):
            discriminator = next(other for other in owner.fields if has_tag(other, "modeDiscriminator"))
            yield f"{stage}{'exactlyIf' if mode[2] == 'required' else 'onlyIf'}={json_name(discriminator)}:{mode[1]}"
        elif text == "customValidation":
            yield f"{stage}custom={owner.name}.{json_name(field)}"
        elif not SKIPPED.match(text):
            yield stage + rule_of(text)


def list_rules(tags: list[Tag]) -> Iterator[str]:
    keys = ",".join(text.removeprefix("listMapKey=") for _, text in tags if text.startswith("listMapKey="))
    suffix = f"={keys}" if keys else ""
    for stage, text in tags:
        if text in ("listType=map", "unique=map", "listType=set", "unique=set"):
            yield f"key{suffix}"
            if all(tag.text != "customUnique" for tag in tags):
                yield f"{stage}unique{suffix}"

    if items := [(stage, item) for stage, text in tags if (item := ITEM.fullmatch(text))]:
        stage, first = items[0]
        yield f"{stage}atMostOne={first[1]}:{'|'.join(item[2] for _, item in items)}"


def is_enforced(rule: str) -> bool:
    return not rule.startswith("alpha:") and not PASSIVE.match(rule)


def has_effect(rule: str) -> bool:
    return not rule.startswith("alpha:") or bool(STOPPING.match(rule))


class Rules:
    """Finds the rules of the types of one release."""

    def __init__(self, root: Path) -> None:
        self.types: Any = catalog.Catalog(str(root), {})
        self.unbuilt = {gate for gate, support, *_ in history.rows(gates.TABLE) if support == "always off"}

    def is_unbuilt(self, field: Any) -> bool:
        """Whether the field needs a gate that kuorum lacks, so that no valid object has it."""
        needed = {gate for marker in field.markers.get("featureGate", []) for gate in marker.split(",")}
        return bool(needed) and needed <= self.unbuilt

    def element(self, owner: Any, field: Any) -> Any:
        """The named type of a field, or of its items or values; None for a built-in type."""
        name = re.sub(r"^(\*|\[\]|map\[.*?\])+", "", field.go_type)
        return None if name in catalog.BUILTIN else self.types.lookup(owner, name)

    def of_field(self, owner: Any, field: Any) -> list[str]:
        tags = tags_of(field.markers)
        rules = [*own_rules(owner, field, tags), *list_rules(tags)]
        element = self.element(owner, field)
        for stage, text in tags_of(element.markers) if element else []:
            if text == "enum":
                each = "each:" if field.go_type.startswith("[") else ""
                rules.append(f"{stage}{each}enum={'|'.join(sorted(self.types.constants(element)))}")
        return list(filter(has_effect, rules))

    def lines(self, declared: Any, above: tuple[Any, ...] = ()) -> Iterator[Line]:
        """The fields of a struct that lead to an enforced rule, each with its rules. `above` ends a recursion."""
        if declared is None or declared.fields is None or declared in above:
            return
        fields = [(owner, field) for owner, field, _ in self.types.flatten(declared)]
        has_union = any(has_tag(field, "unionMember") and not self.is_unbuilt(field) for _, field in fields)
        for owner, field in fields:
            if self.is_unbuilt(field):
                # The error of a union lists all of its members.
                if has_union and has_tag(field, "unionMember"):
                    yield (json_name(field), "unionMember")
                continue

            subfields: dict[str, list[str]] = {}
            for stage, text in tags_of(field.markers):
                if (subfield := SUBFIELD.fullmatch(text)) and has_effect(rule := stage + rule_of(subfield[2])):
                    subfields.setdefault(subfield[1], []).append(rule)
            yield from ((f"{json_name(field)}.{name}", *rules) for name, rules in subfields.items())

            rules = self.of_field(owner, field)
            below = self.lines(self.element(owner, field), (*above, declared))
            if any(map(is_enforced, rules)) or (not has_tag(field, "opaqueType") and any(below)):
                yield (json_name(field), *rules)


def read(definition: str, release: str, table: list[list[str]]) -> list[Line]:
    rows = [row[1:] for row in table if row[0] == definition]
    return [tuple(cells) for cells in rows if history.covers(history.take(cells, "in"), release)]


def promote(line: Line, earlier: list[Line]) -> Line:
    field, *rules = line
    before = {rule for other, *others in earlier if other == field for rule in others}
    return (field, *(f"promoted:{rule}" if {f"beta:{rule}", f"promoted:{rule}"} & before else rule for rule in rules))


def predecessor(definition: str, earlier: list[str]) -> str:
    """A type that has moved to another version of its group has the rules of the old one in earlier releases."""
    group, _, name = definition.rsplit(".", 2)
    name = RENAMED.get(name, name)
    namesakes = (other for other in earlier if other.startswith(f"{group}.") and other.endswith(f".{name}"))
    return definition if definition in earlier else next(namesakes, definition)


def merge(definition: str, releases: dict[str, list[Line]]) -> Iterator[str]:
    for line in history.union(list(releases.values())):
        having = [release for release, lines in releases.items() if line in lines]
        yield "\t".join([definition, *line, *history.cell("in", history.span(having, list(releases)))]) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--go", type=Path, required=True, help="holds the Go modules, as for catalog.py")
    rules, table = Rules(parser.parse_args().go), history.rows(OUT)
    *earlier, latest = history.supported()
    previous, current = (list(history.read(history.TYPES.read_text(), release)) for release in (earlier[-1], latest))

    text: list[str] = []
    for definition in sorted({*current, *(row[0] for row in table)} - UNREACHABLE):
        source = predecessor(definition, previous) if definition in current else definition
        releases = {release: read(source, release, table) for release in earlier}
        releases[latest] = releases[earlier[-1]]
        has_tags = definition in META or (definition.startswith("io.k8s.api.") and not definition.endswith("List"))
        if has_tags and definition in current:
            *path, name = definition.removeprefix("io.k8s.").split(".")
            lines = rules.lines(rules.types.package("/".join(path)).types[name])
            releases[latest] = [promote(line, releases[earlier[-1]]) for line in lines]
        text += merge(definition, releases)
    OUT.write_text("".join(text))


if __name__ == "__main__":
    main()
