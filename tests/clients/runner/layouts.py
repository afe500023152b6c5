"""Writes a message anew, in one of the other ways that the encoding allows, or damages it."""

from dataclasses import dataclass

from wire import POINTERS, STRUCTS, far_pointer, frame, list_pointer, segments_of, struct_pointer

_ELEMENT_BITS = (0, 1, 8, 16, 32, 64)
_SEGMENTS_MAX = 5


@dataclass
class Record:
    """A struct's data words, and the objects that it points to."""

    data: list
    objects: list


@dataclass
class Sequence:
    """A list. `content` has records, the objects of a list of pointers, or else words."""

    element_size: int
    count: int
    content: list


def rearrange(message, rng, sets_new_fields=True):
    """Spreads a message of one segment over several, and makes its structs larger or smaller.

    New fields may be set only if the structs have the full size of their schemas.
    """
    (words,) = segments_of(message)
    writer = _Writer(rng, sets_new_fields)
    writer.place(_parse(words, 0), 0, 0)
    return frame(*writer.segments)


def damage(message, rng):
    """Changes a few words, but not the segment table."""
    segments = segments_of(message)
    for _ in range(rng.choice([1, 1, 2, 5])):
        number = rng.randrange(len(segments))
        words = segments[number]
        index = rng.randrange(len(words))
        offset = rng.randint(-index - 2, len(words) - index)
        words[index] = rng.choice(
            [
                words[index] ^ 1 << rng.randrange(64),
                rng.getrandbits(64),
                struct_pointer(offset, rng.randrange(4), rng.randrange(4)),
                list_pointer(offset, rng.randrange(8), rng.choice([0, 1, 9, 2**29 - 1])),
                far_pointer(number, rng.randrange(len(words) + 1), rng.random() < 0.5),
            ]
        )
    return frame(*segments)


def _parse(words, index):
    pointer = words[index]
    if not pointer:
        return None
    start = index + 1 + (((pointer % 2**32 ^ 2**31) - 2**31) >> 2)
    if pointer & 3 == 0:
        return _parse_record(words, start, pointer)
    element_size, count = pointer >> 32 & 7, pointer >> 35
    if element_size == STRUCTS:
        tag = words[start]
        count, step = tag % 2**32 >> 2, (tag >> 32 & 0xFFFF) + (tag >> 48)
        content = [_parse_record(words, start + 1 + it * step, tag) for it in range(count)]
    elif element_size == POINTERS:
        content = [_parse(words, start + it) for it in range(count)]
    else:
        content = words[start : start + (count * _ELEMENT_BITS[element_size] + 63) // 64]
    return Sequence(element_size, count, content)


def _parse_record(words, start, pointer):
    end = start + (pointer >> 32 & 0xFFFF)
    return Record(words[start:end], [_parse(words, end + it) for it in range(pointer >> 48)])


class _Writer:
    def __init__(self, rng, sets_new_fields):
        self._rng, self._sets_new_fields = rng, sets_new_fields
        # The first word is for the root pointer, or unused. The reference refuses an empty segment.
        self.segments = [[0] for _ in range(rng.randint(1, _SEGMENTS_MAX))]

    def place(self, target, segment, index):
        """Writes an object to a random segment, and a pointer to it at the given place."""
        if target is None:
            return
        words, children, pointer_at = self._words_of(target)
        home = self._rng.randrange(len(self.segments))
        is_double = self._rng.random() < 0.2
        is_far = home != segment and not is_double
        pad = self._append(home, [0] * is_far)
        start = self._append(home, words)
        if is_double:
            other = self._rng.randrange(len(self.segments))
            pad = self._append(other, [far_pointer(home, start), pointer_at(0)])
            self.segments[segment][index] = far_pointer(other, pad, is_double=True)
        elif is_far:
            self.segments[home][pad] = pointer_at(0) or struct_pointer(-1, 0, 0)
            self.segments[segment][index] = far_pointer(home, pad)
        else:
            # A word of zeros would be a null pointer, and not one to an empty struct.
            self.segments[segment][index] = pointer_at(start - index - 1) or struct_pointer(
                -1, 0, 0
            )
        for offset, child in children:
            self.place(child, home, start + offset)

    def _words_of(self, target):
        """Returns an object's words, its children by offset, and a function for its pointer."""
        if isinstance(target, Record):
            words, children, sizes = self._resize([target])
            return words, children, lambda offset: struct_pointer(offset, *sizes)
        words, children, count = target.content, [], target.count
        if target.element_size == POINTERS:
            words, children = [0] * count, list(enumerate(target.content))
        elif target.element_size == STRUCTS:
            body, children, sizes = self._resize(target.content)
            words, count = [struct_pointer(count, *sizes), *body], len(body)
            children = [(1 + offset, child) for offset, child in children]
        return words, children, lambda offset: list_pointer(offset, target.element_size, count)

    def _resize(self, records):
        """Cuts off unset fields as an older schema would, or adds fields as a newer one would."""
        data = self._section([it.data for it in records], lambda: self._rng.getrandbits(64), int)
        objects = [it.objects for it in records]
        objects = self._section(objects, lambda: Record([7], []), lambda: None)
        words, children = [], []
        for own_data, own_objects in zip(data, objects):
            words += own_data
            children += enumerate(own_objects, len(words))
            words += [0] * len(own_objects)
        return words, children, (len(data[0]), len(objects[0])) if records else (1, 1)

    def _section(self, sections, make_set, make_unset):
        change = self._rng.choice(["none", "smaller", "larger"])
        if change == "larger":
            more, make = self._rng.randint(1, 3), make_set if self._sets_new_fields else make_unset
            return [section + [make() for _ in range(more)] for section in sections]
        while change == "smaller" and sections and all(it and not it[-1] for it in sections):
            sections = [section[:-1] for section in sections]
        return sections

    def _append(self, segment, words):
        start = len(self.segments[segment])
        self.segments[segment] += words
        return start
