/** The package's errors. After any but `UndeterminedError`, an atomic write has changed nothing. */

/** The value of a get, or null for an absent key and for a write that is done, or an error. */
export type OperationResult = Buffer | null | PinionError;

/** The base class of the package's errors. */
export class PinionError extends Error {
  override name = "PinionError";
  /** The error's name in the schemas, such as "diskFull", if a store has sent it. */
  declare kind?: string;
  /** Which case of its kind the error is, such as "keyTooLarge". Most errors have no code. */
  declare code?: string;
  /** The name of the exceeded quota, if one has refused the write. The kind is "diskFull". */
  declare quota?: string;
  /** The key of a conflict, or of a failed condition or computation. */
  declare key?: Buffer;
  /** Nothing was changed, and the same call or a new transaction may succeed. */
  retryable = false;
  /** The pause that a busy store has asked for. */
  declare retryAfterMs?: number;
}

/** A write or a commit may or may not take effect. The client has not sent it again. */
export class UndeterminedError extends PinionError {
  override name = "UndeterminedError";
  /** The name for `Client.outcome`, if this was the commit of a transaction that has one. */
  declare transactionName?: string;
}

/** A batch has operations that may or may not take effect. Others may be done or refused. */
export class UndeterminedBatchError extends UndeterminedError {
  override name = "UndeterminedBatchError";
  declare results: OperationResult[];
}

/** An operation of a batch was refused, and `cause` is the first such error. Others may be done. */
export class BatchError extends PinionError {
  override name = "BatchError";
  declare results: OperationResult[];
}

/** No store could be reached, or the store was busy or found no leader. */
export class UnavailableError extends PinionError {
  override name = "UnavailableError";
  override retryable = true;
}

/** The deadline has passed. */
export class TimedOutError extends PinionError {
  override name = "TimedOutError";
}

/** The caller's signal was aborted. `cause` is the signal's reason. */
export class AbortError extends PinionError {
  override name = "AbortError";
  override code = "ABORT_ERR";
}

/** A transaction was to commit while one of its reads was pending, and was rolled back. */
export class DroppedStepError extends PinionError {
  override name = "DroppedStepError";
}

/** Another transaction was in the way. */
export class ConflictError extends PinionError {
  override name = "ConflictError";
}

/** The condition on `key` does not hold. */
export class ConditionFailedError extends PinionError {
  override name = "ConditionFailedError";
}

/** A computed change of `key` has no result: `kind` is "notANumber" or "outOfBounds". */
export class ComputationError extends PinionError {
  override name = "ComputationError";
}

/** The caller cannot use a lease: `kind` is "leaseEnded" or "leaseForeign". */
export class LeaseError extends PinionError {
  override name = "LeaseError";
  /** The lease's id. */
  declare lease?: bigint;
}

/**
 * The lock `key` has another holder or earlier waiters, and the wait for it is over. From a
 * transaction's `lock` it has the code "waitLimit", and the transaction goes on.
 */
export class LockHeldError extends PinionError {
  override name = "LockHeldError";
}

/** An argument is not valid: for example, a key is empty. */
export class InvalidArgumentError extends PinionError {
  override name = "InvalidArgumentError";
}

/** A key, a value, a batch or a transaction exceeds its limit. */
export class TooLargeError extends InvalidArgumentError {
  override name = "TooLargeError";
}

/** The store refuses the client's identity, or the call lacks a permission. */
export class PermissionDeniedError extends PinionError {
  override name = "PermissionDeniedError";
}

/** The folder of certificates is wrong, or no store agrees on TLS. */
export class TlsError extends PinionError {
  override name = "TlsError";
}

/** The client is closed, or the transaction has ended. */
export class ClosedError extends PinionError {
  override name = "ClosedError";
}

/** A watch is too far behind, or the cluster has gone back. Begin anew, and scan the range. */
export class WatchLostError extends PinionError {
  override name = "WatchLostError";
}

/** Any other failure of a store, such as a full disk or damaged data. See `kind`. */
export class StoreError extends PinionError {
  override name = "StoreError";
}

/** A store has sent a message that is damaged, too large or unknown. */
export class ProtocolError extends StoreError {
  override name = "ProtocolError";
}
