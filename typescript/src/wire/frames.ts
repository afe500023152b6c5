/** Cuts a stream into messages. It allocates only for bytes that have arrived. */

import { messageBytes, readRoot, type StructReader } from "./reader";

const NONE = Buffer.alloc(0);

export class Frames {
  /** The beginning of a message that earlier chunks have brought. */
  private partial = NONE;
  private partialBytes = 0;

  /** `deliver` gets each message's root, which is valid only during that call. */
  constructor(private readonly deliver: (root: StructReader) => void) {}

  /** Whether only a part of a message has arrived. */
  get isWithinMessage(): boolean {
    return this.partialBytes > 0;
  }

  /** Takes the first `end` bytes of `chunk`. Throws `ProtocolError`, which ends the stream. */
  push(chunk: Buffer, end: number): void {
    let start = this.partialBytes > 0 ? this.complete(chunk, end) : 0;
    while (start < end) {
      const size = messageBytes(chunk, start, end);
      if (start + size > end) {
        this.keep(chunk, start, end, size);
        return;
      }
      this.deliver(readRoot(chunk, start, start + size));
      start += size;
    }
  }

  /** Adds to the partial message, and returns how many bytes of the chunk that has taken. */
  private complete(chunk: Buffer, end: number): number {
    for (let start = 0; ; ) {
      const size = messageBytes(this.partial, 0, this.partialBytes);
      if (size === this.partialBytes) {
        const message = this.partial;
        this.partial = NONE;
        this.partialBytes = 0;
        this.deliver(readRoot(message, 0, size));
        return start;
      }
      if (start === end) return end;
      const next = Math.min(end, start + size - this.partialBytes);
      this.keep(chunk, start, next, size);
      start = next;
    }
  }

  private keep(chunk: Buffer, start: number, end: number, claimedBytes: number): void {
    const needed = this.partialBytes + end - start;
    if (needed > this.partial.length) {
      const larger = Buffer.allocUnsafe(Math.min(4 * needed, claimedBytes));
      this.partial.copy(larger, 0, 0, this.partialBytes);
      this.partial = larger;
    }
    chunk.copy(this.partial, this.partialBytes, start, end);
    this.partialBytes = needed;
  }
}
