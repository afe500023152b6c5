/**
 * The messages of Cap'n Proto's RPC protocol that a client needs. The numbers are the offsets and
 * tags of rpc.capnp, which `capnp compile -ocapnp` prints.
 */

import { ProtocolError } from "../errors";
import type { Method } from "./codec";
import type { StructReader } from "./reader";
import type { Writer } from "./writer";

const UNIMPLEMENTED = 0;
const ABORT = 1;
const CALL = 2;
const RETURN = 3;
const FINISH = 4;
const BOOTSTRAP = 8;

const RESULTS = 0;
const EXCEPTION = 1;
const CANCELED = 2;
const NO_FINISH_NEEDED_BIT = 33;
const SENDER_HOSTED = 1;

const EXCEPTION_TYPES = ["failed", "overloaded", "disconnected", "unimplemented"] as const;
const REASON_LENGTH_MAX = 4096;

/** Why a call has no results. The last two types never come from a store. */
export interface Exception {
  readonly type: (typeof EXCEPTION_TYPES)[number] | "malformed" | "closed";
  readonly reason: string;
}

/**
 * A capability: one that the store has exported, the answer to a `Bootstrap`, or the first pointer
 * in the results of a call.
 */
export interface Target {
  readonly kind: "export" | "bootstrap" | "result";
  readonly id: number;
}

export interface Receiver {
  onResults(question: number, needsFinish: boolean, payload: StructReader): void;
  onException(question: number, needsFinish: boolean, exception: Exception): void;
  onAbort(reason: string): void;
}

export function writeBootstrap(writer: Writer, question: number): void {
  writer.uint32(beginMessage(writer, BOOTSTRAP, 1, 1), question);
  writer.endMessage();
}

/** Also releases the capabilities in the question's results. */
export function writeFinish(writer: Writer, question: number): void {
  writer.uint32(beginMessage(writer, FINISH, 1, 0), question);
  writer.endMessage();
}

/** Returns the message's size. If this throws, it has written nothing. */
export function writeCall<Params>(
  writer: Writer,
  question: number,
  target: Target,
  method: Method<Params, unknown>,
  params: Params,
): number {
  try {
    const call = beginMessage(writer, CALL, 3, 3);
    writer.uint32(call, question);
    writer.uint16(call + 4, method.number);
    writer.uint64(call + 8, method.interfaceId);
    writeTarget(writer, writer.emptyStruct(call + 24, 1, 1), target);
    writer.struct(writer.emptyStruct(call + 32, 0, 2), method.params, params);
  } catch (error) {
    writer.dropMessage();
    throw error;
  }
  return writer.endMessage();
}

/** Hands a message to the receiver, or throws `ProtocolError`. */
export function readMessage(message: StructReader, receiver: Receiver): void {
  const tag = message.uint16(0);
  const body = message.struct(0);
  if (tag === RETURN) {
    readReturn(body, receiver);
  } else if (tag === ABORT) {
    receiver.onAbort(readException(body).reason);
  } else if (tag === UNIMPLEMENTED && body.uint16(0) === CALL) {
    const reason = "the peer takes no calls";
    receiver.onException(body.struct(0).uint32(0), false, { type: "unimplemented", reason });
  } else {
    throw new ProtocolError(`a message is of the unexpected type ${tag}`);
  }
}

/** Returns the results in a payload. */
export function readContent(payload: StructReader): StructReader {
  return payload.struct(0);
}

/** Returns the capability that is the first pointer of the results in a payload. */
export function readExport(payload: StructReader): Target {
  const index = readContent(payload).capability(0);
  const table = payload.structList(1, (descriptor) => descriptor);
  const descriptor = index === null ? undefined : table.at(index);
  if (descriptor?.uint16(0) !== SENDER_HOSTED) throw new ProtocolError("a capability is missing");
  return { kind: "export", id: descriptor.uint32(4) };
}

function beginMessage(writer: Writer, tag: number, dataWords: number, pointers: number): number {
  const message = writer.emptyStruct(writer.beginMessage(), 1, 1);
  writer.uint16(message, tag);
  return writer.emptyStruct(message + 8, dataWords, pointers);
}

/** The operation `getPointerField` of a `PromisedAnswer`. */
const POINTER_FIELD = {
  dataWords: 1,
  pointers: 0,
  write(writer: Writer, at: number, index: number): void {
    writer.uint16(at, 1);
    writer.uint16(at + 2, index);
  },
};

function writeTarget(writer: Writer, at: number, target: Target): void {
  if (target.kind === "export") {
    writer.uint32(at, target.id);
    return;
  }
  writer.uint16(at + 4, 1);
  const promised = writer.emptyStruct(at + 8, 1, 1);
  writer.uint32(promised, target.id);
  if (target.kind === "result") writer.structList(promised + 8, POINTER_FIELD, [0]);
}

function readReturn(answer: StructReader, receiver: Receiver): void {
  const question = answer.uint32(0);
  const needsFinish = !answer.bool(NO_FINISH_NEEDED_BIT);
  const tag = answer.uint16(6);
  if (tag === RESULTS) {
    receiver.onResults(question, needsFinish, answer.struct(0));
  } else if (tag === EXCEPTION) {
    receiver.onException(question, needsFinish, readException(answer.struct(0)));
  } else if (tag === CANCELED) {
    const reason = "the store has cancelled the call";
    receiver.onException(question, needsFinish, { type: "failed", reason });
  } else {
    throw new ProtocolError(`an answer is of the unexpected type ${tag}`);
  }
}

function readException(exception: StructReader): Exception {
  const type = EXCEPTION_TYPES.at(exception.uint16(4)) ?? "failed";
  return { type, reason: exception.text(0).slice(0, REASON_LENGTH_MAX) };
}
