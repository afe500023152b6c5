/**
 * Turns a store's errors and exceptions into the package's errors, and decides whether a write may
 * have been done. It follows the tables of docs/clients/your-own.md.
 */

import * as errors from "../errors";
import { PinionError, UndeterminedError } from "../errors";
import type { CommonError, TxnError } from "../generated/codec";
import type { Exception } from "../wire/rpc";

/**
 * What a call changes. A store can find a region missing after it has written the other regions of
 * a "batch", and it can refuse a "range" after it has changed some regions.
 */
export type Effect = "read" | "write" | "batch" | "range" | "commit";

// An exception has no field for a code, so these words of its reason are part of the protocol.
const DENIED = "permission denied: ";
const STOPPING = "the store is stopping; unanswered calls were not executed";
const RIGHTS_CHANGED = "connect again";
const STOPPED_DURING_CALL = "the store stopped during this call";

/** The user is over its limit. The store is healthy, and has done no part of the call. */
export const RATE_LIMITED = "rateLimited";
/** The limit for the wait of a lock has passed. That is no conflict: the transaction goes on. */
const WAIT_LIMIT = "waitLimit";

type Cause = CommonError | TxnError;

const CLASSES: Partial<Record<Cause["which"], typeof PinionError>> = {
  batchSpansRegions: errors.InvalidArgumentError,
  conditionFailed: errors.ConditionFailedError,
  conflict: errors.ConflictError,
  deadlock: errors.ConflictError,
  epochNotMatch: errors.UnavailableError,
  invalidArgument: errors.InvalidArgumentError,
  keyNotInRegion: errors.UnavailableError,
  leaseEnded: errors.LeaseError,
  leaseForeign: errors.LeaseError,
  locked: errors.ConflictError,
  notANumber: errors.ComputationError,
  notLeader: errors.UnavailableError,
  outOfBounds: errors.ComputationError,
  refreshFailed: errors.ConflictError,
  regionNotFound: errors.UnavailableError,
  rolledBack: errors.ConflictError,
  serverBusy: errors.UnavailableError,
  shuttingDown: errors.UnavailableError,
  staleCommand: errors.UnavailableError,
  storeNotMatch: errors.UnavailableError,
  timedOut: errors.TimedOutError,
  tooLarge: errors.TooLargeError,
  // Of a read, which can be sent again.
  undetermined: errors.UnavailableError,
};

/** A store that answers so is stopping, or may be cut off from the others. */
const RETIRING_KINDS = ["shuttingDown", "notLeader", "timedOut", "undetermined"];

/** Converts an `Error` of common.capnp or txn.capnp. */
export function fromError(sent: Cause, effect: Effect): PinionError {
  const cause = sent.which === "store" ? sent.store : sent;
  let message = sent.message || cause.message || cause.which;
  if (cause.which === "tooLarge" && !message.includes(String(cause.tooLarge.limit))) {
    message = sizeMessage(message, cause.tooLarge.got, cause.tooLarge.limit);
  }
  const known = cause.code === WAIT_LIMIT ? errors.LockHeldError : CLASSES[cause.which];
  let error = new (known ?? errors.StoreError)(message);
  if ("retryable" in sent && sent.retryable) error.retryable = true;
  if (cause.which === "serverBusy") error.retryAfterMs = cause.serverBusy.retryAfterMs;
  const isLimited = cause.code === RATE_LIMITED;
  if (mayBeDone(cause.which, effect) && !isLimited) error = unanswered(error, effect);
  error.kind = cause.which;
  if (cause.code) error.code = cause.code;
  if (cause.which === "diskFull" && cause.quota) error.quota = cause.quota;
  const key = keyOf(cause);
  if (key?.length) error.key = key;
  if (error instanceof errors.LeaseError) {
    if (cause.which === "leaseEnded") error.lease = cause.leaseEnded;
    if (cause.which === "leaseForeign") error.lease = cause.leaseForeign;
  }
  return error;
}

/** Converts a member of a union that is newer than the package. It counts like `internal`. */
export function fromUnknown(effect: Effect): PinionError {
  const error = unanswered(new errors.StoreError("the store's answer is unknown"), effect);
  error.kind = "unknown";
  return error;
}

/** Converts an exception of the store `name`, or the end of the connection to it. */
export function fromException(name: string, exception: Exception, effect: Effect): PinionError {
  const { type, reason } = exception;
  const message = `${name}: ${reason}`;
  if (reason.startsWith(DENIED)) return new errors.PermissionDeniedError(message);
  switch (type) {
    case "unimplemented":
      return new errors.StoreError(
        `the store is too old for this call (${message}): upgrade the stores before their clients`,
      );
    case "overloaded": {
      const error = new errors.UnavailableError(message);
      if (reason.endsWith(RIGHTS_CHANGED)) error.code = "rightsChanged";
      return error;
    }
    case "disconnected": {
      const cause = new errors.UnavailableError(message);
      const error = reason.endsWith(STOPPING) ? cause : unanswered(cause, effect);
      if (reason.startsWith(STOPPED_DURING_CALL)) error.code = "stoppedDuringCall";
      return error;
    }
    case "failed":
      return unanswered(new errors.StoreError(message), effect);
    case "malformed":
      return unanswered(new errors.ProtocolError(message), effect);
    case "closed":
      return unanswered(new errors.ClosedError(reason), effect);
  }
}

/** Returns the error for a call that was sent and whose outcome is unknown. */
export function unanswered(cause: PinionError, effect: Effect): PinionError {
  if (effect === "read") return cause;
  const what = effect === "commit" ? "commit" : "write";
  const message = `the ${what} may or may not take effect: ${cause.message}`;
  return new UndeterminedError(message, { cause });
}

/** Returns whether later calls should go to the next store after this error. */
export function retires(error: PinionError, isLate: boolean): boolean {
  if (error instanceof UndeterminedError || error.code === "rightsChanged") return true;
  if (RETIRING_KINDS.includes(error.kind ?? "")) return true;
  // A prompt `serverBusy` means load. A late one may mean that the store reaches no leader.
  return isLate && error instanceof errors.UnavailableError && error.code !== RATE_LIMITED;
}

function mayBeDone(kind: Cause["which"], effect: Effect): boolean {
  if (effect === "range") return kind !== "invalidArgument" && kind !== "tooLarge";
  if (kind === "timedOut") return effect !== "commit";
  if (kind === "regionNotFound") return effect === "batch";
  return ["undetermined", "corruption", "internal", "unknown"].includes(kind);
}

function keyOf(cause: Cause): Buffer | undefined {
  switch (cause.which) {
    case "conditionFailed":
      return cause.conditionFailed;
    case "conflict":
      return cause.conflict.key;
    case "deadlock":
      return cause.deadlock.key;
    case "locked":
      return cause.locked.key;
    case "notANumber":
      return cause.notANumber;
    case "outOfBounds":
      return cause.outOfBounds.key;
    case "refreshFailed":
      return cause.refreshFailed;
    default:
      return undefined;
  }
}

/** Forms a sentence from the store's phrase for what is too large, such as "a key's bytes". */
function sizeMessage(what: string, got: bigint, limit: bigint): string {
  const subject = what.replace(/ \(.*/s, "");
  const owner = /^(?:a )?(.*)'s bytes$/.exec(subject)?.[1];
  const whole = /^the bytes of (.*)/.exec(subject)?.[1];
  let size = `${subject} is ${got}`;
  if (owner) size = `the ${owner} has ${got} bytes`;
  else if (whole) size = `the size of ${whole} is ${got} bytes`;
  return `${size}; the limit is ${limit}${what.slice(subject.length)}`;
}
