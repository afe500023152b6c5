/**
 * Reads Cap'n Proto messages (https://capnproto.org/encoding.html) from untrusted bytes.
 *
 * Every pointer is checked against its segment, and every object is charged to the message's
 * budget. The depth needs no counter, because no struct of the codec contains itself. Values are
 * copies, so the caller may reuse the bytes. All positions are in bytes.
 */

import { ProtocolError } from "../errors";

const SEGMENTS_MAX = 512;
const MESSAGE_BYTES_MAX = 128 << 20;
const LIST_ELEMENTS_MAX = 1 << 20;
/** A reader may visit so much more than the message has, for lists of empty structs. */
const SURPLUS_BYTES_MAX = 64 << 10;

const STRUCT = 0;
const LIST = 1;
const FAR = 2;
const CAPABILITY = 3;

const BITS = 1;
const BYTES = 2;
const POINTERS = 6;
const COMPOSITE = 7;
/** The data of a list's element, by the list's code for its size. */
const ELEMENT_DATA_BYTES = [0, 0, 1, 2, 4, 8, 0];

const EMPTY = Buffer.alloc(0);

/**
 * Returns the size of the message at `start`. If its segment table does not end by `end`, the
 * result is only a lower bound, which lies beyond `end`.
 */
export function messageBytes(bytes: Buffer, start: number, end: number): number {
  if (end - start < 8) return 8;
  const segments = bytes.readUInt32LE(start) + 1;
  if (segments > SEGMENTS_MAX) throw new ProtocolError(`a message has ${segments} segments`);
  let size = tableBytes(segments);
  if (end - start < size) return size;
  for (let index = 1; index <= segments; index++) size += 8 * bytes.readUInt32LE(start + 4 * index);
  if (size > MESSAGE_BYTES_MAX) throw new ProtocolError(`a message has ${size} bytes`);
  return size;
}

/** Returns the root of the message that lies in `[start, end)`, with its segment table. */
export function readRoot(bytes: Buffer, start: number, end: number): StructReader {
  if (messageBytes(bytes, start, end) > end - start) throw new ProtocolError("a message is cut");
  const segments = bytes.readUInt32LE(start) + 1;
  const first = start + tableBytes(segments);
  const bounds = [first, first + 8 * bytes.readUInt32LE(start + 4)];
  for (let index = 1; index < segments; index++) {
    bounds.push(bounds[index] + 8 * bytes.readUInt32LE(start + 4 + 4 * index));
  }
  const message = new Message(bytes, bounds, end - start + SURPLUS_BYTES_MAX);
  message.check(0, first, 8);
  return new StructReader(message, 0, first, 0, 1).struct(0);
}

function tableBytes(segments: number): number {
  return ((segments + 2) & ~1) * 4;
}

class Message {
  // What the last `follow` has found: the object's place, and the upper half of its pointer.
  segment = 0;
  target = 0;
  sizes = 0;

  /** Segment `n` lies between `bounds[n]` and `bounds[n + 1]`. */
  constructor(
    readonly bytes: Buffer,
    private readonly bounds: number[],
    private budgetBytes: number,
  ) {}

  /** Finds the object of the pointer at `at`. Returns false if the pointer is null. */
  follow(segment: number, at: number, kind: number): boolean {
    let lower = this.bytes.readInt32LE(at);
    let upper = this.bytes.readUInt32LE(at + 4);
    if (lower === 0 && upper === 0) return false;
    let target = at + 8 + 8 * (lower >> 2);
    if ((lower & 3) === FAR) {
      const isDouble = (lower & 4) !== 0;
      segment = upper;
      const pad = this.landing(segment, lower, isDouble ? 16 : 8);
      lower = this.bytes.readInt32LE(pad);
      upper = this.bytes.readUInt32LE(pad + 4);
      target = pad + 8 + 8 * (lower >> 2);
      if (isDouble) {
        if ((lower & 7) !== FAR) throw new ProtocolError("a double-far pointer has a wrong pad");
        segment = upper;
        target = this.landing(segment, lower, 0);
        lower = this.bytes.readInt32LE(pad + 8);
        upper = this.bytes.readUInt32LE(pad + 12);
      }
    }
    if ((lower & 3) !== kind) throw new ProtocolError("a pointer is of the wrong kind");
    this.segment = segment;
    this.target = target;
    this.sizes = upper;
    return true;
  }

  check(segment: number, start: number, size: number): void {
    if (start < this.bounds[segment] || start + size > this.bounds[segment + 1]) {
      throw new ProtocolError("a pointer leads out of its segment");
    }
  }

  charge(size: number): void {
    this.budgetBytes -= size;
    if (this.budgetBytes < 0) throw new ProtocolError("a message has more content than bytes");
  }

  private landing(segment: number, far: number, size: number): number {
    if (segment + 1 >= this.bounds.length) throw new ProtocolError("a segment is missing");
    const start = this.bounds[segment] + 8 * (far >>> 3);
    this.check(segment, start, size);
    return start;
  }
}

/** A struct that lies within its segment. A field that it lacks has its default. */
export class StructReader {
  constructor(
    private readonly message: Message,
    private readonly segment: number,
    private readonly start: number,
    private readonly dataBytes: number,
    private readonly pointers: number,
  ) {}

  bool(offsetBits: number): boolean {
    const offset = offsetBits >> 3;
    if (offset >= this.dataBytes) return false;
    return (this.message.bytes[this.start + offset] & (1 << (offsetBits & 7))) !== 0;
  }

  uint16(offset: number): number {
    return offset + 2 > this.dataBytes ? 0 : this.message.bytes.readUInt16LE(this.start + offset);
  }

  uint32(offset: number): number {
    return offset + 4 > this.dataBytes ? 0 : this.message.bytes.readUInt32LE(this.start + offset);
  }

  uint64(offset: number): bigint {
    if (offset + 8 > this.dataBytes) return 0n;
    return this.message.bytes.readBigUInt64LE(this.start + offset);
  }

  int64(offset: number): bigint {
    return BigInt.asIntN(64, this.uint64(offset));
  }

  struct(index: number): StructReader {
    const { message } = this;
    if (!this.follow(index, STRUCT)) return new StructReader(message, 0, 0, 0, 0);
    const dataBytes = 8 * (message.sizes & 0xffff);
    const pointers = message.sizes >>> 16;
    message.check(message.segment, message.target, dataBytes + 8 * pointers);
    message.charge(dataBytes + 8 * pointers);
    return new StructReader(message, message.segment, message.target, dataBytes, pointers);
  }

  data(index: number): Buffer {
    const size = this.followBytes(index);
    if (size <= 0) return EMPTY;
    const { bytes, target } = this.message;
    const copy = Buffer.allocUnsafe(size);
    bytes.copy(copy, 0, target, target + size);
    return copy;
  }

  text(index: number): string {
    const size = this.followBytes(index);
    if (size < 0) return "";
    const { bytes, target } = this.message;
    if (size === 0 || bytes[target + size - 1] !== 0) throw new ProtocolError("a text has no end");
    return bytes.toString("utf8", target, target + size - 1);
  }

  /** Returns an index into the message's table of capabilities, or null. */
  capability(index: number): number | null {
    return this.follow(index, CAPABILITY) ? this.message.sizes : null;
  }

  dataList(index: number): Buffer[] {
    return this.structList(index, (element) => element.withPointer().data(0));
  }

  textList(index: number): string[] {
    return this.structList(index, (element) => element.withPointer().text(0));
  }

  uint64List(index: number): bigint[] {
    return this.structList(index, (element) => {
      if (element.dataBytes < 8) throw new ProtocolError("a list has no 64-bit numbers");
      return element.uint64(0);
    });
  }

  /** Reads any list but one of bits, because a schema may turn its elements into structs. */
  structList<T>(index: number, read: (element: StructReader) => T): T[] {
    const { message } = this;
    if (!this.follow(index, LIST)) return [];
    const { segment, sizes } = message;
    const code = sizes & 7;
    if (code === BITS) throw new ProtocolError("a list of bits has no structs");
    let start = message.target;
    let count = sizes >>> 3;
    let dataBytes = code === COMPOSITE ? 0 : ELEMENT_DATA_BYTES[code];
    let pointers = code === POINTERS ? 1 : 0;
    let size = count * (dataBytes + 8 * pointers);
    if (code === COMPOSITE) {
      size = 8 * count;
      message.check(segment, start, 8);
      const tag = message.bytes.readUInt32LE(start);
      if ((tag & 3) !== STRUCT) throw new ProtocolError("a list has a wrong tag");
      count = tag >>> 2;
      dataBytes = 8 * message.bytes.readUInt16LE(start + 4);
      pointers = message.bytes.readUInt16LE(start + 6);
      start += 8;
    }
    const stride = dataBytes + 8 * pointers;
    message.check(segment, start, size);
    if (count * stride > size) throw new ProtocolError("a list's elements overrun it");
    if (count > LIST_ELEMENTS_MAX) throw new ProtocolError(`a list has ${count} elements`);
    message.charge(count * Math.max(stride, 8));
    const elements: T[] = [];
    for (let number = 0; number < count; number++) {
      const at = start + number * stride;
      elements.push(read(new StructReader(message, segment, at, dataBytes, pointers)));
    }
    return elements;
  }

  private withPointer(): this {
    if (this.pointers === 0) throw new ProtocolError("a list has no pointers");
    return this;
  }

  private follow(index: number, kind: number): boolean {
    if (index >= this.pointers) return false;
    return this.message.follow(this.segment, this.start + this.dataBytes + 8 * index, kind);
  }

  /** Returns the size of a list of bytes, or -1 for a null pointer. */
  private followBytes(index: number): number {
    const { message } = this;
    if (!this.follow(index, LIST)) return -1;
    if ((message.sizes & 7) !== BYTES) throw new ProtocolError("a list is not one of bytes");
    const size = message.sizes >>> 3;
    message.check(message.segment, message.target, size);
    message.charge(size);
    return size;
  }
}
