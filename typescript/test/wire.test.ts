import assert from "node:assert/strict";
import { test } from "node:test";

import { ProtocolError, TooLargeError } from "pinion-kv";

import { RawBatchPutRequest } from "#internal/generated/codec";
import { Frames } from "#internal/wire/frames";
import { readRoot } from "#internal/wire/reader";
import { Writer } from "#internal/wire/writer";

import { seeded } from "./support";

type Pairs = { key: Buffer; value: Buffer }[];

function write(writer: Writer, pairs: { key: Buffer | string; value?: Buffer }[]): void {
  writer.struct(writer.beginMessage(), RawBatchPutRequest, { pairs });
  writer.endMessage();
}

function read(message: Buffer): Pairs {
  return RawBatchPutRequest.read(readRoot(message, 0, message.length)).pairs;
}

function randomPairs(random: (end: number) => number, bytesMax: number): Pairs {
  const bytes = (): Buffer => Buffer.alloc(random(bytesMax), random(256));
  return Array.from({ length: random(5) }, () => ({ key: bytes(), value: bytes() }));
}

test("messages survive any cuts of their stream, and the reuse of its buffer", () => {
  const random = seeded(2);
  const writer = new Writer();
  for (let round = 0; round < 60; round++) {
    const bytesMax = round % 10 === 0 ? 100_000 : 40;
    const sent = Array.from({ length: 10 }, () => randomPairs(random, bytesMax));
    for (const pairs of sent) write(writer, pairs);
    const stream = writer.take();
    const received: Pairs[] = [];
    const frames = new Frames((root) => received.push(RawBatchPutRequest.read(root).pairs));
    const chunk = Buffer.alloc(1 + random(4 * bytesMax));
    for (let start = 0; start < stream.length; ) {
      const size = stream.copy(chunk, 0, start, start + 1 + random(chunk.length));
      frames.push(chunk, size);
      chunk.fill(0xff);
      start += size;
    }
    assert.deepEqual(received, sent, `round ${round}`);
  }
});

test("a damaged message gives a value or a ProtocolError", () => {
  const random = seeded(3);
  const writer = new Writer();
  let refused = 0;
  for (let round = 0; round < 10_000; round++) {
    write(writer, randomPairs(random, 20));
    const message = writer.take();
    for (let count = 0; count <= random(3); count++) message[random(message.length)] = random(256);
    try {
      read(message);
    } catch (error) {
      assert.ok(error instanceof ProtocolError, `round ${round}: ${String(error)}`);
      refused++;
    }
  }
  assert.ok(refused > 1000);
});

test("a claimed length takes no memory before its bytes arrive", () => {
  const frames = new Frames(() => assert.fail("the message is not complete"));
  const head = Buffer.alloc(16);
  head.writeUInt32LE(10 << 20, 4);
  const before = process.memoryUsage().arrayBuffers;
  frames.push(head, head.length);
  frames.push(head, head.length);
  assert.ok(process.memoryUsage().arrayBuffers - before < 1 << 20);
});

test("text is written as UTF-8, whatever its length", () => {
  const keys = ["", "ascii", "é", "\u0100", "ab\u{1F600}", "\u00ff".repeat(32), "x".repeat(33)];
  const writer = new Writer();
  const pairs = keys.map((key) => ({ key }));
  write(writer, pairs);
  const decoded = read(writer.take()).map(({ key }) => key.toString());
  assert.deepEqual(decoded, keys);
});

test("a message that is too large leaves nothing in the buffer", () => {
  const [clean, used] = [new Writer(), new Writer()];
  used.messageBytesMax = 1024;
  const large = { key: Buffer.alloc(600, 0xff), value: Buffer.alloc(600, 0xff) };
  assert.throws(() => write(used, [large]), TooLargeError);
  used.dropMessage();
  for (const writer of [clean, used]) write(writer, [{ key: "a" }, { key: "b" }]);
  assert.deepEqual(used.take(), clean.take());
});
