import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { InvalidArgumentError, tuple } from "pinion-kv";

import { PACKAGE, seeded } from "./support";

type Described = Record<string, unknown>[];
type Vector = { tuple: Described; packed: string; why?: string };
type Vectors = Record<"sorted" | "nans" | "also_read" | "refused" | "unpackable", Vector[]> & {
  ranges: { prefix: Described; start: string; end: string; inside: number }[];
};

const UUID_GROUPS = /(.{8})(.{4})(.{4})(.{4})/;

const file = join(PACKAGE, "../tests/clients/tuples.json");
const vectors = JSON.parse(readFileSync(file, "utf8")) as Vectors;
const hex = (text: string): Buffer => Buffer.from(text, "hex");

function build(described: Described): tuple.Unpacked[] {
  return described.map((element) => {
    const [[type, value]] = Object.entries(element);
    const text = value as string;
    if (type === "bytes") return hex(text);
    if (type === "int") return BigInt(text);
    if (type === "float") return new tuple.Float32(hex(text).readFloatBE());
    if (type === "double") return new tuple.Float64(hex(text).readDoubleBE());
    if (type === "uuid") return new tuple.Uuid(text.replace(UUID_GROUPS, "$1-$2-$3-$4-"));
    return type === "tuple" ? build(value as Described) : (value as null | string | boolean);
  });
}

test("tuples pack and unpack as the shared vectors say", () => {
  assert.ok(vectors.sorted.length > 100);
  for (const { tuple: described, packed } of vectors.sorted) {
    assert.equal(tuple.pack(build(described)).toString("hex"), packed);
  }
  for (const vector of [...vectors.sorted, ...vectors.nans, ...vectors.also_read]) {
    assert.deepEqual(tuple.unpack(hex(vector.packed)), build(vector.tuple));
  }
});

test("every NaN packs alike", () => {
  for (const { packed } of vectors.nans) {
    const again = tuple.pack(tuple.unpack(hex(packed))).toString("hex");
    assert.ok(["20ffc00000", "21fff8000000000000"].includes(again), again);
  }
});

test("the range of a prefix has the longer tuples", () => {
  for (const { prefix, start, end, inside } of vectors.ranges) {
    const range = tuple.range(build(prefix));
    assert.deepEqual(range, { start: hex(start), end: hex(end) });
    const keys = vectors.sorted.map((vector) => tuple.pack(build(vector.tuple)));
    const within = keys.filter((it) => it.compare(range.start) >= 0 && it.compare(range.end) < 0);
    assert.equal(within.length, inside);
  }
});

test("bad keys and bad tuples are refused", () => {
  for (const { packed, why } of vectors.refused) {
    assert.throws(() => tuple.unpack(hex(packed)), InvalidArgumentError, why);
  }
  for (const { tuple: described, why } of vectors.unpackable) {
    assert.throws(() => tuple.pack(build(described)), InvalidArgumentError, why);
  }
  for (const element of [1.5, 2 ** 53, NaN, "\ud800", undefined, {}, new Date()]) {
    assert.throws(() => tuple.pack([element as never]), InvalidArgumentError);
  }
  assert.throws(() => tuple.pack("text" as never), InvalidArgumentError);
  assert.throws(() => new tuple.Uuid("0123"), InvalidArgumentError);
});

test("a number packs like the same bigint", () => {
  const numbers = [0, -0, 42, -300, Number.MAX_SAFE_INTEGER];
  assert.deepEqual(tuple.unpack(tuple.pack(numbers)), numbers.map(BigInt));
});

test("a damaged key is refused, or is the key of what it unpacks to", () => {
  const random = seeded(1);
  for (let round = 0; round < 5000; round++) {
    const key = hex(vectors.sorted[random(vectors.sorted.length)].packed);
    key[random(key.length + 1)] = random(256);
    const before = Buffer.from(key);
    let unpacked;
    try {
      unpacked = tuple.unpack(key);
    } catch (error) {
      assert.ok(error instanceof InvalidArgumentError, key.toString("hex"));
      continue;
    }
    assert.deepEqual(key, before);
    assert.deepEqual(tuple.unpack(tuple.pack(unpacked)), unpacked);
  }
});
