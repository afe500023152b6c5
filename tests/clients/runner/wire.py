"""The words of Cap'n Proto's encoding, for messages that no library would write."""

import struct

BYTES, POINTERS, STRUCTS = 2, 6, 7


def struct_pointer(offset, data_words, pointers):
    return (offset << 2) % 2**32 | data_words << 32 | pointers << 48


def list_pointer(offset, element_size, count):
    return (offset << 2) % 2**32 | 1 | element_size << 32 | count << 35


def far_pointer(segment, index, is_double=False):
    return 2 | is_double << 2 | index << 3 | segment << 32


def pack(words):
    return struct.pack(f"<{len(words)}Q", *words)


def table(sizes):
    """The segment table, for segments of so many words."""
    numbers = [len(sizes) - 1, *sizes] + [0] * (len(sizes) % 2 == 0)
    return struct.pack(f"<{len(numbers)}I", *numbers)


def frame(*segments):
    """A message of segments, which are lists of words."""
    return table([len(words) for words in segments]) + b"".join(map(pack, segments))


def read_message(stream):
    """Returns the bytes of the next message, or None if the stream ends before it does."""
    start = stream.read(4)
    if len(start) < 4:
        return None
    count = int.from_bytes(start, "little") + 1
    sizes = stream.read(4 * (count | 1))
    if len(sizes) < 4 * (count | 1):
        return None
    size = 8 * sum(struct.unpack_from(f"<{count}I", sizes))
    body = stream.read(size)
    return start + sizes + body if len(body) == size else None


def segments_of(message):
    count = int.from_bytes(message[:4], "little") + 1
    offset, segments = 4 + 4 * (count | 1), []
    for size in struct.unpack_from(f"<{count}I", message, 4):
        segments.append(list(struct.unpack_from(f"<{size}Q", message, offset)))
        offset += 8 * size
    return segments
