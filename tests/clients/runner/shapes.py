"""The types of the schemas, for the test of the codecs.

Each shape makes random values, and converts what pycapnp has read and what an adapter has printed
to one plain form. A struct is a dict, in which a union has only the member that is set.
"""

import base64
import functools
import re
from dataclasses import dataclass

from schemas import FILES

import capnp

_NO_DISCRIMINANT = 0xFFFF


class Shape:
    default = None

    def random(self, rng):
        return None

    def from_reference(self, value):
        return value

    def from_json(self, value):
        return self.default if value is None else value


class Nothing(Shape):
    """Void, or a capability."""

    def from_reference(self, value):
        return None

    def from_json(self, value):
        return None


class Bool(Shape):
    default = False

    def random(self, rng):
        return rng.random() < 0.7


@dataclass
class Integer(Shape):
    low: int
    high: int
    default: int

    def random(self, rng):
        return rng.choice([self.low, self.high, 1, *[rng.randint(self.low, self.high)] * 3])

    def from_json(self, value):
        return int(super().from_json(value))


@dataclass
class Enum(Shape):
    numbers: dict
    default = 0

    def random(self, rng):
        return rng.choice(list(self.numbers.values()))

    def from_reference(self, value):
        return value.raw

    def from_json(self, value):
        return self.numbers[_folded(value)] if isinstance(value, str) else value or 0


class Data(Shape):
    def random(self, rng):
        return rng.randbytes(rng.choice([0, 1, 7, 8, 9, 40, 300]))

    def from_json(self, value):
        return base64.b64decode(value or "")


class Text(Shape):
    default = ""

    def random(self, rng):
        return "".join(rng.choices('az "\\é語😀', k=rng.choice([0, 1, 7, 8, 30])))


@dataclass
class List(Shape):
    element: Shape

    def random(self, rng):
        return [self.element.random(rng) for _ in range(rng.choice([0, 1, 2, 5]))]

    def from_reference(self, value):
        return [self.element.from_reference(it) for it in value]

    def from_json(self, value):
        return [self.element.from_json(it) for it in value or []]


class Struct(Shape):
    """A struct or a group. `members` names the members of its union by their discriminants."""

    def __init__(self, schema):
        self.schema = schema
        self.shapes = {name: _shape_of(field) for name, field in schema.fields.items()}
        tags = {field.proto.discriminantValue: name for name, field in schema.fields.items()}
        self.members = {tag: name for tag, name in tags.items() if tag != _NO_DISCRIMINANT}
        has_value = (name for name, it in self.shapes.items() if not isinstance(it, Nothing))
        self._plain = [name for name in has_value if name not in self.members.values()]

    def random(self, rng, member=None):
        """Leaves some fields unset, as a writer with an older schema does."""
        names = [name for name in self._plain if rng.random() < 0.7]
        if self.members:
            names.append(
                self.members[rng.randrange(len(self.members)) if member is None else member]
            )
        return {name: self.shapes[name].random(rng) for name in names}

    def write(self, value, segment_words=None):
        """The message that pycapnp makes of a value."""
        message = self._module().new_message(num_first_segment_words=segment_words)
        self._fill(message, value)
        return message.to_bytes()

    def read(self, message):
        """The value that pycapnp reads."""
        with self._module().from_bytes(message) as root:
            return self.from_reference(root)

    def from_reference(self, value):
        names = self._plain + ([value.which()] if self.members else [])
        return {name: self.shapes[name].from_reference(getattr(value, name)) for name in names}

    def from_json(self, value):
        fields = {_folded(name): it for name, it in (value or {}).items()}
        names = self._plain + ([self._member_in(fields)] if self.members else [])
        return {name: self.shapes[name].from_json(fields.get(_folded(name))) for name in names}

    def _member_in(self, fields):
        names = {_folded(name): name for name in self.members.values()}
        if (which := fields.get("which")) is not None:
            return names[_folded(which)] if isinstance(which, str) else self.members[which]
        present = [name for folded, name in names.items() if folded in fields]
        assert len(present) <= 1, f"a union has the members {present}"
        return present[0] if present else self.members[0]

    def _fill(self, builder, value):
        for name, it in value.items():
            shape = self.shapes[name]
            if isinstance(shape, Struct):
                shape._fill(builder.init(name), it)
            elif isinstance(shape, List) and isinstance(shape.element, Struct):
                for element, fields in zip(builder.init(name, len(it)), it):
                    shape.element._fill(element, fields)
            else:
                setattr(builder, name, it)

    def _module(self):
        # pycapnp has no other way to make a message of a method's implicit struct.
        return capnp._StructModule(self.schema, "Root")


def _shape_of(field):
    if field.proto.which() == "group":
        return Struct(field.schema)
    slot = field.proto.slot
    kind = slot.type.which()
    if kind == "list":
        return List(_shape(slot.type.list.elementType.which(), lambda: field.schema.elementType))
    default = getattr(slot.defaultValue, kind) if re.fullmatch(r"u?int\d+", kind) else 0
    return _shape(kind, lambda: field.schema, default)


def _shape(kind, schema, default=0):
    if integer := re.fullmatch(r"(u?)int(\d+)", kind):
        count = 2 ** int(integer[2])
        low = 0 if integer[1] else -count // 2
        return Integer(low, low + count - 1, default)
    if kind == "struct":
        return Struct(schema())
    if kind == "enum":
        return Enum({_folded(name): number for name, number in schema().enumerants.items()})
    return {"void": Nothing, "interface": Nothing, "bool": Bool, "data": Data, "text": Text}[kind]()


def _folded(name):
    return name.replace("_", "").lower()


@functools.cache
def struct(name):
    """The shape of a struct, by its name in the generator's model."""
    return Struct(_schemas()[name])


@functools.cache
def _schemas():
    found, modules = [], list(FILES.values())
    for module in modules:
        node = module.schema.node
        modules += [getattr(module, nested.name) for nested in node.nestedNodes]
        if node.which() == "struct":
            found.append(module.schema)
        elif node.which() == "interface":
            for method in module.schema.methods.values():
                found += [method.param_type, method.result_type]
    return {_model_name(schema.node.displayName): schema for schema in found}


def _model_name(display_name):
    """Follows `unique_name` of xtask/src/codegen/model/load.rs."""
    path, _, scoped = display_name.partition(":")
    name = "".join(part[0].upper() + part[1:] for part in re.split(r"[.$]", scoped))
    prefix = path.rpartition("/")[2].removesuffix(".capnp").capitalize()
    return name if "$" in scoped or name.startswith(prefix) else prefix + name
