/**
 * Writes Cap'n Proto messages of one segment, one after another, into a buffer that grows.
 *
 * All bytes after the last object are zero, so a field that is not written has its default. All
 * positions are in bytes, and stay valid until `take`.
 */

import { TooLargeError } from "../errors";

/** The buffer has this size between writes. */
const BUFFER_BYTES = 128 << 10;
/** A loop copies ASCII text up to this length faster than a call into Node does. */
const SHORT_TEXT_MAX = 32;

const LIST = 1;
const CAPABILITY = 3;
const BYTES = 2;
const WORDS = 5;
const POINTERS = 6;
const COMPOSITE = 7;

/** What a writer takes for a `T`: any field but `which` may be missing, and data may be text. */
export type Init<T> = T extends Buffer
  ? string | Uint8Array
  : T extends (infer Element)[]
    ? readonly Init<Element>[]
    : T extends object
      ? Pick<T, "which" & keyof T> & { [Name in Exclude<keyof T, "which">]?: Init<T[Name]> }
      : T;

/** How a struct is written. `write` gets the position of its data section. */
export interface Layout<T> {
  readonly dataWords: number;
  readonly pointers: number;
  write(writer: Writer, at: number, value: T): void;
}

export class Writer {
  /** A larger message throws `TooLargeError`. */
  messageBytesMax = 2 ** 29 - 1;
  private bytes = Buffer.alloc(BUFFER_BYTES);
  private view = new DataView(this.bytes.buffer);
  private end = 0;
  private messageStart = 0;

  /** The bytes that `take` would return. */
  get size(): number {
    return this.end;
  }

  /** Begins a message, and returns the position of its root pointer. */
  beginMessage(): number {
    this.messageStart = this.end;
    return this.allocate(16) + 8;
  }

  /** Completes the message, and returns its size. */
  endMessage(): number {
    const size = this.end - this.messageStart;
    this.view.setUint32(this.messageStart + 4, size / 8 - 1, true);
    return size;
  }

  /** Removes a message that could not be completed. */
  dropMessage(): void {
    this.bytes.fill(0, this.messageStart, this.end);
    this.end = this.messageStart;
  }

  /** Returns all messages, and forgets them. */
  take(): Buffer {
    let taken = this.bytes.subarray(0, this.end);
    if (this.bytes.length > BUFFER_BYTES) {
      this.replace(Buffer.alloc(BUFFER_BYTES));
    } else {
      taken = Buffer.from(taken);
      this.bytes.fill(0, 0, this.end);
    }
    this.end = 0;
    return taken;
  }

  bool(at: number, bit: number, value: boolean | undefined): void {
    if (value) this.bytes[at] |= 1 << bit;
  }

  uint16(at: number, value: number | undefined): void {
    if (value) this.view.setUint16(at, value, true);
  }

  uint32(at: number, value: number | undefined): void {
    if (value) this.view.setUint32(at, value, true);
  }

  uint64(at: number, value: bigint | undefined): void {
    if (value) this.view.setBigUint64(at, value, true);
  }

  int64(at: number, value: bigint | undefined): void {
    if (value) this.view.setBigInt64(at, value, true);
  }

  /** Adds a struct with all defaults, and returns the position of its data section. */
  emptyStruct(pointer: number, dataWords: number, pointers: number): number {
    const words = dataWords + pointers;
    const at = this.allocate(8 * words);
    // A struct without a size points at its own pointer, which would otherwise be null.
    this.point(pointer, words === 0 ? pointer : at, 0, dataWords | (pointers << 16));
    return at;
  }

  struct<T>(pointer: number, layout: Layout<T>, value: T | undefined): void {
    if (value === undefined) return;
    layout.write(this, this.emptyStruct(pointer, layout.dataWords, layout.pointers), value);
  }

  data(pointer: number, value: string | Uint8Array | undefined): void {
    if (value === undefined) return;
    if (typeof value === "string") {
      if (value.length > SHORT_TEXT_MAX || !this.ascii(pointer, value)) {
        this.utf8(pointer, value, 0);
      }
      return;
    }
    const at = this.byteList(pointer, value.length);
    if (value.length > 0) this.bytes.set(value, at);
  }

  text(pointer: number, value: string | undefined): void {
    if (value !== undefined) this.utf8(pointer, value, 1);
  }

  capability(pointer: number, index: number | null | undefined): void {
    if (index === undefined || index === null) return;
    this.uint32(pointer, CAPABILITY);
    this.uint32(pointer + 4, index);
  }

  dataList(pointer: number, values: readonly (string | Uint8Array)[] | undefined): void {
    if (values === undefined) return;
    const at = this.wordList(pointer, values.length, POINTERS);
    for (let index = 0; index < values.length; index++) this.data(at + 8 * index, values[index]);
  }

  textList(pointer: number, values: readonly string[] | undefined): void {
    if (values === undefined) return;
    const at = this.wordList(pointer, values.length, POINTERS);
    for (let index = 0; index < values.length; index++) this.text(at + 8 * index, values[index]);
  }

  uint64List(pointer: number, values: readonly bigint[] | undefined): void {
    if (values === undefined) return;
    const at = this.wordList(pointer, values.length, WORDS);
    for (let index = 0; index < values.length; index++) this.uint64(at + 8 * index, values[index]);
  }

  structList<T>(pointer: number, layout: Layout<T>, values: readonly T[] | undefined): void {
    if (values === undefined) return;
    const words = layout.dataWords + layout.pointers;
    const tag = this.allocate(8 + 8 * words * values.length);
    this.point(pointer, tag, LIST, ((words * values.length) << 3) | COMPOSITE);
    this.uint32(tag, values.length << 2);
    this.uint32(tag + 4, layout.dataWords | (layout.pointers << 16));
    for (let index = 0; index < values.length; index++) {
      layout.write(this, tag + 8 + 8 * words * index, values[index]);
    }
  }

  /** Returns false, and writes nothing, if the text is not ASCII. */
  private ascii(pointer: number, text: string): boolean {
    const at = this.byteList(pointer, text.length);
    const { bytes } = this;
    let seen = 0;
    for (let index = 0; index < text.length; index++) {
      const code = text.charCodeAt(index);
      bytes[at + index] = code;
      seen |= code;
    }
    if (seen < 0x80) return true;
    bytes.fill(0, at, this.end);
    this.end = at;
    return false;
  }

  private utf8(pointer: number, text: string, zeros: number): void {
    const size = Buffer.byteLength(text);
    const at = this.byteList(pointer, size + zeros);
    if (size > 0) this.bytes.write(text, at, size);
  }

  private byteList(pointer: number, size: number): number {
    const at = this.allocate(8 * Math.ceil(size / 8));
    this.point(pointer, at, LIST, (size << 3) | BYTES);
    return at;
  }

  private wordList(pointer: number, count: number, code: number): number {
    const at = this.allocate(8 * count);
    this.point(pointer, at, LIST, (count << 3) | code);
    return at;
  }

  private point(pointer: number, target: number, kind: number, sizes: number): void {
    this.view.setInt32(pointer, ((target - pointer - 8) >> 1) | kind, true);
    this.view.setInt32(pointer + 4, sizes, true);
  }

  private allocate(size: number): number {
    const at = this.end;
    const end = at + size;
    if (end - this.messageStart > this.messageBytesMax) {
      throw new TooLargeError(`the call is over the limit of ${this.messageBytesMax} bytes`);
    }
    if (end > this.bytes.length) {
      const larger = Buffer.alloc(Math.max(2 * this.bytes.length, end + BUFFER_BYTES));
      this.bytes.copy(larger, 0, 0, at);
      this.replace(larger);
    }
    this.end = end;
    return at;
  }

  private replace(bytes: typeof this.bytes): void {
    this.bytes = bytes;
    this.view = new DataView(bytes.buffer);
  }
}
