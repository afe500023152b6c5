/** Takes a new connection from its first byte to the capabilities that calls need. */

import { PermissionDeniedError, type PinionError, UnavailableError } from "../errors";
import * as codec from "../generated/codec";
import type { Method } from "../wire/codec";
import type { StructReader } from "../wire/reader";
import { type Exception, readContent, readExport } from "../wire/rpc";
import type { Asker, Connection } from "./connection";
import type { Description, Identity } from "./credentials";
import { fromException } from "./retry";
import { explainAlert, explainHandshake } from "./socket";
import { clearTimeout, setTimeout } from "./timers";

/** A store that answers pings, but not these calls, is left after this time. */
const HANDSHAKE_MS_MAX = 30_000;
/** The client's own messages are smaller, so a lower limit cannot be meant. */
const MESSAGE_BYTES_MIN = 1024;
/** The last release is 0.6.0. An older store ignores fields on which the client relies. */
const OLDEST_STORE_MINOR = 6;

const GRANTS = { Raw: codec.pinionRaw, Txn: codec.pinionTxn, Watch: codec.pinionWatch };

/** The bootstrap capability lives as long as the connection. Its calls report its failure. */
const BOOTSTRAP: Asker = {
  keepsQuestion: true,
  onResults: () => undefined,
  onException: () => undefined,
};

/** Returns why the connection cannot be used, or nothing. `identity` is set if it has TLS. */
export async function shakeHands(
  connection: Connection,
  identity: Identity | undefined,
  description: Description,
): Promise<PinionError | undefined> {
  const late: Exception = { type: "disconnected", reason: "the handshake takes too long" };
  const timer = setTimeout(() => connection.close(late), HANDSHAKE_MS_MAX).unref();
  const failure = (await greet(connection, description, identity?.token)) ?? connection.end;
  clearTimeout(timer);
  if (!failure) {
    connection.isEstablished = true;
    return undefined;
  }
  connection.close(failure);
  return explain(connection, failure, identity);
}

async function greet(
  connection: Connection,
  description: Description,
  token?: string,
): Promise<Exception | undefined> {
  connection.bootstrap(BOOTSTRAP);
  const limits = await ask(connection, codec.pinionLimits, {}, (payload) =>
    codec.pinionLimits.read(readContent(payload)),
  );
  if ("reason" in limits) return limits;
  connection.limitMessages(Math.max(Number(limits.messageBytesMax), MESSAGE_BYTES_MIN));
  if (token) {
    const refusal = await ask(connection, codec.pinionLogin, { token }, () => undefined);
    if (refusal) return refusal;
  }
  if (description.name || description.lowPriority) {
    const refusal = await ask(connection, codec.pinionDescribe, description, () => undefined);
    if (refusal) return refusal;
  }
  const grants = Object.entries(GRANTS).map(async ([name, method]) => {
    const granted = await ask(connection, method, {}, readExport, true);
    connection.capabilities.set(name, granted);
  });
  const [failure] = await Promise.all([identify(connection), ...grants]);
  return failure;
}

/** Asks for the ids of the store and its cluster. They stay unknown if the call is denied. */
async function identify(connection: Connection): Promise<Exception | undefined> {
  const info = await connection.request(codec.adminInfo, {});
  if ("reason" in info) {
    const error = fromException(connection.name, info, "read");
    if (error instanceof PermissionDeniedError) connection.denial = error;
    return connection.denial ? undefined : info;
  }
  if (Number(/^0\.(\d+)\./.exec(info.version)?.[1]) < OLDEST_STORE_MINOR) {
    const needs = `this client needs 0.${OLDEST_STORE_MINOR}.0 or later`;
    return { type: "unimplemented", reason: `it has version ${info.version}, and ${needs}` };
  }
  connection.clusterId = info.clusterId || undefined;
  connection.storeId = info.storeId || undefined;
  return undefined;
}

function ask<Params, T>(
  connection: Connection,
  method: Method<Params, unknown>,
  params: NoInfer<Params>,
  read: (payload: StructReader) => T,
  keepsQuestion = false,
): Promise<T | Exception> {
  return new Promise((resolve) => {
    const pinion = connection.end ?? connection.capabilities.get("Pinion");
    if (!pinion || "reason" in pinion) {
      resolve(pinion ?? { type: "failed", reason: "there is no bootstrap capability" });
      return;
    }
    const onResults = (payload: StructReader): void => resolve(read(payload));
    connection.ask({ keepsQuestion, onResults, onException: resolve }, pinion, method, params);
    connection.flush();
  });
}

function explain(connection: Connection, failure: Exception, identity?: Identity): PinionError {
  const { name, socketError, isReady } = connection;
  if (identity && socketError) {
    const error = isReady ? explainAlert(name, socketError) : explainHandshake(name, socketError);
    if (error) return error;
  }
  const error = fromException(name, failure, "read");
  if (error instanceof PermissionDeniedError) {
    return identity ? error : new PermissionDeniedError(`${error.message}, or with \`certs\``);
  }
  // A reset of the connection can overtake the alert.
  const mayBeRefused = identity?.certificate && isReady && socketError;
  const advice = " (if this persists, check that the store trusts this certificate)";
  return new UnavailableError(error.message + (mayBeRefused ? advice : ""), { cause: error });
}
