// The adapter's requests for the generated codec, which the package does not export.

import * as generated from "#internal/generated/codec";
import type { StructReader } from "#internal/wire/reader";
import { readRoot } from "#internal/wire/reader";
import { type Layout, Writer } from "#internal/wire/writer";

type AnyCodec = Layout<unknown> & { read(reader: StructReader): unknown };

const codecs = new Map<string, AnyCodec>();
for (const [name, value] of Object.entries<unknown>(generated)) {
  if (typeof value === "object" && value && "dataWords" in value) {
    codecs.set(name, value as AnyCodec);
  }
}

export function structNames(): string[] {
  return [...codecs.keys()];
}

export function recode(name: string, message: Buffer): [Buffer, string] {
  const codec = codecs.get(name);
  if (!codec) throw new Error(`unknown struct ${name}`);
  const value = codec.read(readRoot(message, 0, message.length));
  const writer = new Writer();
  writer.struct(writer.beginMessage(), codec, value);
  writer.endMessage();
  return [writer.take(), JSON.stringify(value, toJson)];
}

/** `value` is what `toJSON` has made of a buffer, so this looks at the original. */
function toJson(this: Record<string, unknown>, name: string, value: unknown): unknown {
  const original = this[name];
  if (Buffer.isBuffer(original)) return original.toString("base64");
  return typeof value === "bigint" ? String(value) : value;
}
