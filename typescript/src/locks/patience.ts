/** How waiters and observers outlast times in which the cluster is away. */

import { ConflictError, StoreError, TimedOutError, UnavailableError } from "../errors";
import { Deadline } from "../transport/deadline";
import type { Dispatcher } from "../transport/dispatcher";

const PAUSE_MS = 200;

/** Returns whether the call has changed nothing, and may succeed later. */
export function isTransient(error: unknown): boolean {
  if (error instanceof StoreError) return error.kind === "clusterNotMatch" && error.retryable;
  return [UnavailableError, TimedOutError, ConflictError].some((type) => error instanceof type);
}

/** Pauses after a failure. It throws if the signal is aborted, or the client is closed. */
export function pause(dispatcher: Dispatcher, signal: AbortSignal | undefined): Promise<void> {
  return dispatcher.pause(PAUSE_MS, new Deadline(PAUSE_MS, signal));
}
