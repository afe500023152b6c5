/**
 * Tuples as keys, in FoundationDB's encoding (design/tuple.md of its repository). Packed tuples
 * sort element by element: first by type, and then by value.
 *
 * A `number` is an integer here. A float needs `Float64` or `Float32`, because 1 and 1.5 would
 * otherwise be of different types and sort apart.
 */

import { isUint8Array } from "node:util/types";

import { wrong } from "./arguments";
import { InvalidArgumentError } from "./errors";

const DEPTH_MAX = 32;
const INTEGER_BYTES_MAX = 255;

const NULL = 0x00;
const BYTES = 0x01;
const TEXT = 0x02;
const NESTED = 0x05;
const LONG_NEGATIVE = 0x0b;
/** The code of an integer of up to 8 bytes is this one plus or minus its size. */
const ZERO = 0x14;
const LONG_POSITIVE = 0x1d;
const FLOAT32 = 0x20;
const FLOAT64 = 0x21;
const FALSE = 0x26;
const TRUE = 0x27;
const UUID = 0x30;
/** It follows a zero byte that ends nothing. */
const ESCAPE = 0xff;

export class Float32 {
  readonly type = "float32";
  readonly value: number;

  constructor(value: number) {
    if (typeof value !== "number") throw wrong("a float", "a number", value);
    this.value = Math.fround(value);
  }
}

export class Float64 {
  readonly type = "float64";

  constructor(readonly value: number) {
    if (typeof value !== "number") throw wrong("a float", "a number", value);
  }
}

export class Uuid {
  readonly type = "uuid";
  /** In lower case, with hyphens. */
  readonly value: string;

  /** Takes the form that `crypto.randomUUID` returns. */
  constructor(value: string) {
    if (!/^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(value)) {
      throw new InvalidArgumentError("a UUID must have 32 hexadecimal digits, with 4 hyphens");
    }
    this.value = value.toLowerCase();
  }
}

type Scalar = null | string | bigint | boolean | Float32 | Float64 | Uuid;

/** What `pack` takes. A `number` must be a safe integer. */
export type Element = Scalar | number | Uint8Array | readonly Element[];

/** What `unpack` returns. All integers are `bigint`. */
export type Unpacked = Scalar | Buffer | Unpacked[];

/** Returns the key of a tuple. */
export function pack(tuple: readonly Element[]): Buffer {
  if (!isTuple(tuple)) throw wrong("a tuple", "an array", tuple);
  const bytes: number[] = [];
  for (const element of tuple) packElement(bytes, element, 0);
  return Buffer.from(bytes);
}

/** Returns the tuple of a key, or throws `InvalidArgumentError`. */
export function unpack(key: Uint8Array): Unpacked[] {
  if (!isUint8Array(key)) throw wrong("a packed tuple", "a Uint8Array", key);
  const unpacker = new Unpacker(Buffer.from(key.buffer, key.byteOffset, key.length));
  const tuple: Unpacked[] = [];
  while (!unpacker.isAtEnd) tuple.push(unpacker.element(0));
  return tuple;
}

/** Returns the range of all longer tuples that begin with the elements of `prefix`. */
export function range(prefix: readonly Element[]): { start: Buffer; end: Buffer } {
  const packed = pack(prefix);
  const followedBy = (byte: number): Buffer => Buffer.concat([packed, Buffer.of(byte)]);
  return { start: followedBy(0x00), end: followedBy(0xff) };
}

function isTuple(element: Element): element is readonly Element[] {
  return Array.isArray(element);
}

function packElement(bytes: number[], element: Element, depth: number): void {
  if (element === null) {
    bytes.push(NULL);
    if (depth > 0) bytes.push(ESCAPE);
  } else if (typeof element === "string") {
    if (!element.isWellFormed()) throw invalid("has text with a lone surrogate");
    packEscaped(bytes, TEXT, Buffer.from(element));
  } else if (typeof element === "bigint" || Number.isSafeInteger(element)) {
    packInteger(bytes, BigInt(element as bigint | number));
  } else if (typeof element === "boolean") {
    bytes.push(element ? TRUE : FALSE);
  } else if (isUint8Array(element)) {
    packEscaped(bytes, BYTES, element);
  } else if (element instanceof Float32 || element instanceof Float64) {
    packFloat(bytes, element);
  } else if (element instanceof Uuid) {
    bytes.push(UUID, ...Buffer.from(element.value.replaceAll("-", ""), "hex"));
  } else if (isTuple(element)) {
    if (depth === DEPTH_MAX) throw invalid(`is nested more than ${DEPTH_MAX} levels deep`);
    bytes.push(NESTED);
    for (const inner of element) packElement(bytes, inner, depth + 1);
    bytes.push(NULL);
  } else if (typeof element === "number") {
    throw invalid(`has ${element}, which is no safe integer: use a bigint or Float64`);
  } else {
    throw invalid(`cannot have an element of the type ${typeof element}`);
  }
}

function packEscaped(bytes: number[], code: number, content: Uint8Array): void {
  bytes.push(code);
  for (const byte of content) {
    bytes.push(byte);
    if (byte === NULL) bytes.push(ESCAPE);
  }
  bytes.push(NULL);
}

function packInteger(bytes: number[], integer: bigint): void {
  const isNegative = integer < 0n;
  const digits = integer === 0n ? "" : (isNegative ? -integer : integer).toString(16);
  const size = Math.ceil(digits.length / 2);
  if (size > INTEGER_BYTES_MAX) throw invalid(`has an integer of ${size} bytes`);
  // The complement makes larger magnitudes sort first.
  const mask = isNegative ? 0xff : 0;
  if (size <= 8) bytes.push(isNegative ? ZERO - size : ZERO + size);
  else bytes.push(isNegative ? LONG_NEGATIVE : LONG_POSITIVE, size ^ mask);
  for (const byte of Buffer.from(digits.padStart(2 * size, "0"), "hex")) bytes.push(byte ^ mask);
}

function packFloat(bytes: number[], float: Float32 | Float64): void {
  const bits = Buffer.alloc(float instanceof Float32 ? 4 : 8);
  // The bits of a NaN differ between processors, and a key must not.
  if (Number.isNaN(float.value)) bits.writeUInt16BE(bits.length === 4 ? 0x7fc0 : 0x7ff8);
  else if (bits.length === 4) bits.writeFloatBE(float.value);
  else bits.writeDoubleBE(float.value);
  flip(bits, bits[0] >= 0x80);
  bytes.push(bits.length === 4 ? FLOAT32 : FLOAT64, ...bits);
}

/** Turns the bits of a float into bytes that sort as the values do, or back. */
function flip(bits: Buffer, isNegative: boolean): Buffer {
  if (isNegative) bits.forEach((byte, index) => (bits[index] = ~byte));
  else bits[0] ^= 0x80;
  return bits;
}

class Unpacker {
  private offset = 0;

  constructor(private readonly key: Buffer) {}

  get isAtEnd(): boolean {
    return this.offset === this.key.length;
  }

  element(depth: number): Unpacked {
    const code = this.byte();
    if (code >= LONG_NEGATIVE && code <= LONG_POSITIVE) return this.integer(code);
    switch (code) {
      case NULL:
        return null;
      case BYTES:
        return this.escaped();
      case TEXT:
        return this.text();
      case NESTED:
        return this.nested(depth + 1);
      case FLOAT32:
        return new Float32(this.float(4).readFloatBE());
      case FLOAT64:
        return new Float64(this.float(8).readDoubleBE());
      case FALSE:
      case TRUE:
        return code === TRUE;
      case UUID:
        return new Uuid([4, 2, 2, 2, 6].map((size) => this.take(size).toString("hex")).join("-"));
      default:
        throw invalid(`has the unknown type code ${code} at byte ${this.offset - 1}`);
    }
  }

  private nested(depth: number): Unpacked[] {
    if (depth > DEPTH_MAX) throw invalid(`is nested more than ${DEPTH_MAX} levels deep`);
    const tuple: Unpacked[] = [];
    for (;;) {
      const element = this.element(depth);
      if (element === null && !this.skipEscape()) return tuple;
      tuple.push(element);
    }
  }

  private escaped(): Buffer {
    const content: number[] = [];
    for (;;) {
      const byte = this.byte();
      if (byte === NULL && !this.skipEscape()) return Buffer.from(content);
      content.push(byte);
    }
  }

  private text(): string {
    const content = this.escaped();
    const text = content.toString();
    if (!content.equals(Buffer.from(text))) throw invalid("has text that is not UTF-8");
    return text;
  }

  private integer(code: number): bigint {
    const isNegative = code < ZERO;
    const mask = isNegative ? 0xff : 0;
    const isLong = code === LONG_NEGATIVE || code === LONG_POSITIVE;
    const size = isLong ? this.byte() ^ mask : Math.abs(code - ZERO);
    const bytes = this.take(size);
    bytes.forEach((byte, index) => (bytes[index] = byte ^ mask));
    const magnitude = BigInt(`0x0${bytes.toString("hex")}`);
    // FoundationDB's Python package writes 2^64 - 1 in the long form.
    if (bytes[0] === 0 || (isLong && magnitude < 2n ** 64n - 1n)) {
      throw invalid("has an integer with more bytes than it needs");
    }
    return isNegative ? -magnitude : magnitude;
  }

  private float(size: number): Buffer {
    const bits = this.take(size);
    return flip(bits, bits[0] < 0x80);
  }

  private skipEscape(): boolean {
    if (this.key[this.offset] !== ESCAPE) return false;
    this.offset++;
    return true;
  }

  private byte(): number {
    if (this.isAtEnd) throw invalid("is cut");
    return this.key[this.offset++];
  }

  /** Returns a copy. */
  private take(size: number): Buffer {
    if (this.offset + size > this.key.length) throw invalid("is cut");
    this.offset += size;
    return Buffer.from(this.key.subarray(this.offset - size, this.offset));
  }
}

function invalid(why: string): InvalidArgumentError {
  return new InvalidArgumentError(`the tuple ${why}`);
}
