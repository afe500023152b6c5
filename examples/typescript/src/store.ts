// A connection to a store, and conversions between text and `Data`.
import { createConnection, type Socket } from "node:net";
import { Conn, type Data, Message } from "capnp-es";
import { Message as RpcMessage } from "capnp-es/capnp/rpc";
import { Pinion } from "./generated/pinion.js";
import { Pair } from "./generated/txn.js";

/** Connects to HOST:PORT without TLS. When the connection ends, all its calls fail. */
export function connect(address: string) {
  const colon = address.lastIndexOf(":");
  const host = address.slice(0, colon).replace(/^\[|\]$/g, "");
  const socket = createConnection({ host, port: Number(address.slice(colon + 1)), noDelay: true });
  const incoming = messages(socket);
  let failure: Error | undefined;
  // capnp-es would leave the calls of a lost connection waiting for ever.
  const fail = (error = new Error("the connection is closed")) => {
    failure ??= error;
    socket.destroy();
    for (const question of connection.questions) question?.cancel(failure);
  };
  const connection: Conn = new Conn({
    sendMessage(message) {
      if (message._isCall || message._isBootstrap) {
        // Nobody awaits a call that only serves for pipelining. Its failure must not end Node.js.
        const { questionId } = message._isCall ? message.call : message.bootstrap;
        connection.findQuestion(questionId)?.struct().catch(() => {});
      }
      if (failure) return fail();
      socket.write(new Uint8Array(message.segment.message.toArrayBuffer()));
    },
    async recvMessage() {
      const { value: message } = await incoming.next();
      if (message._isAbort) throw new Error(message.abort.reason);
      return message;
    },
    close: fail,
  });
  connection.onError = fail;
  return { pinion: connection.bootstrap(Pinion), close: () => fail() };
}

export function bytes(text: string): Data {
  const encoded = Buffer.from(text);
  // `Data` can only be made as a part of a message. Assigning it to a field copies it.
  const data = new Message().initRoot(Pair)._initValue(encoded.length);
  data.copyBuffer(encoded);
  return data;
}

export function text(data: Data): string {
  return Buffer.from(data.toArrayBuffer()).toString();
}

async function* messages(socket: Socket): AsyncGenerator<RpcMessage, never> {
  let buffer = Buffer.alloc(0);
  for await (const chunk of socket) {
    buffer = Buffer.concat([buffer, chunk]);
    for (let size; (size = messageSize(buffer)) <= buffer.length; buffer = buffer.subarray(size)) {
      yield new Message(buffer.subarray(0, size), false).getRoot(RpcMessage);
    }
  }
  throw new Error("the store has closed the connection");
}

/** The bytes of the first message, or infinity while its table of segments is incomplete. */
function messageSize(buffer: Buffer): number {
  if (buffer.length < 4) return Infinity;
  const segments = buffer.readUInt32LE(0) + 1;
  let words = Math.ceil((segments + 1) / 2);
  if (buffer.length < 8 * words) return Infinity;
  for (let index = 1; index <= segments; index++) words += buffer.readUInt32LE(4 * index);
  return 8 * words;
}
