"""The current schemas keep every id, ordinal, name, type and default of the last release."""

import subprocess
from pathlib import Path

import pytest
import release
from program import ROOT

import capnp

PYCAPNP = Path(capnp.__file__).parent
# A parser of its own: pycapnp and Pinion each have a copy of c++.capnp, with the same id.
PARSER = capnp.SchemaParser()
META = PARSER.load(str(PYCAPNP / "schema.capnp"), imports=[str(PYCAPNP.parent)])


def declarations(folder):
    """One line for each declaration, as the schema compiler sees it. Only stores use links."""
    files = sorted(path.name for path in folder.glob("*.capnp"))
    command = ["capnp", "compile", "--no-standard-import", "-Iinclude", "-o-", *files]
    compiled = subprocess.check_output(command, cwd=folder)
    with META.CodeGeneratorRequest.from_bytes(compiled) as request:
        return {
            " ".join(f"{node.displayName} {line}".split())
            for node in request.nodes
            if not node.displayName.startswith("link.capnp")
            for line in describe(node)
        }


def describe(node):
    kind = node.which()
    yield f"is {kind} {node.id:#x}"
    for annotation in node.annotations:
        yield f"has annotation {annotation}"
    if kind == "struct":
        for field in node.struct.fields:
            place = f"{field.name} {field.ordinal} tag {field.discriminantValue}"
            if field.which() == "group":
                yield f"{place} group {field.group.typeId:#x}"
            else:
                yield f"{place} at {field.slot.offset} {field.slot.type} {field.slot.defaultValue}"
    elif kind == "enum":
        for ordinal, enumerant in enumerate(node.enum.enumerants):
            yield f"{enumerant.name} @{ordinal}"
    elif kind == "interface":
        for ordinal, method in enumerate(node.interface.methods):
            types = f"{method.paramStructType:#x} -> {method.resultStructType:#x}"
            yield f"{method.name} @{ordinal} {types}"
    elif kind == "const":
        yield f"= {node.const}"


def test_schemas_have_only_grown(tmp_path):
    released = declarations(release.extract(release.SCHEMAS, tmp_path))
    release.judge_names(release.SCHEMAS, released, declarations(ROOT / release.SCHEMAS))


@pytest.mark.parametrize(
    ("edits", "is_break"),
    [
        ({"uptimeMs @5": "upMs @5"}, True),
        ({"uptimeMs @5 :UInt64": "uptimeMs @5 :Int64"}, True),
        ({"replicas @6 :UInt16 = 3;": ""}, True),
        ({"UInt16 = 3": "UInt16 = 5"}, True),
        ({"info @2": "info @3", "statistics @3": "statistics @2"}, True),
        ({"addVoter @0": "addVoter @1", "addLearner @1": "addLearner @0"}, True),
        ({"interface Admin": "interface Admin @0xcdd51854c77ea170"}, True),
        ({"uptimeMs @5": "added @7 :Text; uptimeMs @5"}, False),
    ],
)
def test_the_comparison_tells_breaks_from_additions(edits, is_break, tmp_path):
    edited = release.extract(release.SCHEMAS, tmp_path)
    released = declarations(edited)
    schema = edited / "admin.capnp"
    for old, new in edits.items():
        assert old in schema.read_text()
        schema.write_text(schema.read_text().replace(old, new))
    assert bool(released - declarations(edited)) == is_break
