/** The forms of the call `Txn.lease`. */

import { wrong } from "./arguments";
import * as errors from "./errors";
import { LeaseError, PinionError } from "./errors";
import * as codec from "./generated/codec";
import { Question } from "./question";
import { type Plan, plan, type Success } from "./transport/call";
import type { Deadline } from "./transport/deadline";
import type { Dispatcher } from "./transport/dispatcher";
import type { CallQueue } from "./transport/call-queue";
import type { Init } from "./wire/writer";

/** The store's limits. */
export const KEEP_ALIVE_IDS_MAX = 4096;
const FIRST_KEY = Buffer.of(0);
const TTL_MS_MIN = 1000;
const TTL_MS_MAX = 30 * 24 * 3600 * 1000;

/** @internal */
export const OF_EARLIER_CLUSTER = "is lost, because another cluster has replaced its own";

/** A lease that lives. */
export interface LeaseInfo {
  readonly id: bigint;
  readonly ttlMs: number;
  /** It lives at least so long without a keep-alive. */
  readonly leftMs: number;
  /** The user who has asked for it; empty for an administrator. */
  readonly owner: string;
  readonly keys: Buffer[];
}

/** @internal The answer to a keep-alive. */
export interface Renewal {
  readonly states: (LeaseInfo | LeaseError)[];
  /** When the answered request was sent, by the clock of deadlines. */
  readonly sentAt: number;
}

/** A lease with a page of its keys, and the key of the next page if there is one. */
interface KeyPage {
  readonly states: (LeaseInfo | LeaseError)[];
  readonly resumeKey: Buffer | null | undefined;
}

type Request = Init<codec.TxnLeaseRequest>;

const LEASE: Plan<Request, codec.TxnLeaseAnswer, (LeaseInfo | LeaseError)[]> = {
  ...plan(codec.txnLease, "read", toStates, true),
  refuseForeign: refuseForeignRequest,
};

const KEEP_ALIVE: Plan<Request, codec.TxnLeaseAnswer, Renewal> = {
  ...LEASE,
  convert: (answer, request, { sentAt }) => ({ states: toStates(answer, request), sentAt }),
  isPatient: true,
};

const PAGE: Plan<Request, codec.TxnLeaseAnswer, KeyPage> = {
  ...LEASE,
  convert: (answer, request) => {
    const states = toStates(answer, request);
    const [lease] = answer.leases;
    return { states, resumeKey: lease.which === "alive" ? lease.alive.resumeKey : undefined };
  },
};

/** @internal */
export async function grant(
  dispatcher: Dispatcher,
  ttlMs: number,
  deadline: Deadline,
): Promise<bigint> {
  if (!(typeof ttlMs === "number" && ttlMs >= TTL_MS_MIN && ttlMs <= TTL_MS_MAX)) {
    throw wrong("a lease's ttlMs", "from a second to 30 days", ttlMs);
  }
  const question = new Question(dispatcher, LEASE, { which: "grant", grant: Math.ceil(ttlMs) });
  const { id } = only(await question.ask(deadline));
  // A cluster that was restored may issue an id again.
  deadline.cluster?.foreignIds.delete(id);
  return id;
}

/** @internal */
export function keepAlive(
  dispatcher: Dispatcher,
  ids: bigint[],
  deadline: Deadline,
  queue: CallQueue = dispatcher.queues.renewals,
): Promise<Renewal> {
  const request = { which: "keepAlive", keepAlive: ids } as const;
  return new Question(dispatcher, KEEP_ALIVE, request, queue).ask(deadline);
}

/** @internal */
export async function describe(
  dispatcher: Dispatcher,
  id: bigint,
  deadline: Deadline,
): Promise<LeaseInfo> {
  const keys: Buffer[] = [];
  let keysFrom: Buffer = FIRST_KEY;
  for (;;) {
    const request = { which: "describe", describe: id, keysFrom } as const;
    const { states, resumeKey } = await new Question(dispatcher, PAGE, request).ask(deadline);
    const lease = only(states);
    keys.push(...lease.keys);
    if (!resumeKey?.length) return { ...lease, keys };
    keysFrom = resumeKey;
  }
}

/** @internal Returns the lease as it was, unless a try without an answer may have ended it. */
export async function revoke(
  dispatcher: Dispatcher,
  id: bigint,
  deadline: Deadline,
): Promise<LeaseInfo | undefined> {
  const question = new Question(dispatcher, LEASE, { which: "revoke", revoke: id });
  try {
    return only(await question.ask(deadline));
  } catch (error) {
    if (!(error instanceof PinionError)) throw error;
    // A try without an answer may have ended the lease.
    if (error.kind === "leaseEnded" && question.tries > 1) return undefined;
    const refusals = [errors.PermissionDeniedError, errors.InvalidArgumentError];
    const refusedTries = refusals.some((refusal) => error instanceof refusal) ? 1 : 0;
    if (error instanceof LeaseError || question.tries <= refusedTries) throw error;
    const doubt = `lease ${id} may or may not be revoked, and its keys may still be there`;
    const failure = new errors.UndeterminedError(`${doubt}: ${error.message}`, { cause: error });
    if (!deadline.isBackground) dispatcher.notices.noteFailure(failure);
    throw failure;
  }
}

/** @internal Returns the one lease of an answer, or throws its error. */
export function only([state]: (LeaseInfo | LeaseError)[]): LeaseInfo {
  if (state instanceof LeaseError) throw state;
  return state;
}

/** @internal */
export function leaseError(id: bigint, why: string, kind = "leaseEnded"): LeaseError {
  return Object.assign(new LeaseError(`lease ${id} ${why}`), { kind, lease: id });
}

/** @internal Refuses a call of `Txn.lease` that names a lease of an earlier cluster. */
export function refuseForeignRequest(
  request: Request,
  foreignIds: ReadonlySet<bigint>,
): LeaseError | undefined {
  const ids = [...(request.line?.waiting ?? [])];
  if (request.which === "keepAlive") ids.push(...(request.keepAlive ?? []));
  if (request.which === "describe") ids.push(request.describe ?? 0n);
  if (request.which === "revoke") ids.push(request.revoke ?? 0n);
  return refuseForeign(ids, foreignIds);
}

/** @internal Refuses changes that name a lease of an earlier cluster. */
export function refuseForeignChanges(
  { mutations = [] }: { mutations?: readonly Init<codec.TxnMutation>[] },
  foreignIds: ReadonlySet<bigint>,
): LeaseError | undefined {
  const ids = mutations.flatMap((mutation) => {
    if (mutation.which === "putLeased") return mutation.putLeased?.lease ?? [];
    return mutation.which === "demandLease" ? (mutation.demandLease ?? []) : [];
  });
  return refuseForeign(ids, foreignIds);
}

function refuseForeign(ids: bigint[], foreignIds: ReadonlySet<bigint>): LeaseError | undefined {
  const id = ids.find((it) => foreignIds.has(it));
  return id === undefined ? undefined : leaseError(id, OF_EARLIER_CLUSTER);
}

function toStates(
  { leases }: Success<codec.TxnLeaseAnswer>,
  request: Request,
): (LeaseInfo | LeaseError)[] {
  const count = request.which === "keepAlive" ? request.keepAlive?.length : 1;
  if (leases.length !== count) throw new errors.ProtocolError("an answer lacks leases");
  return leases.map(toState);
}

/** @internal */
export function toState(lease: codec.TxnLease): LeaseInfo | LeaseError {
  switch (lease.which) {
    case "alive": {
      const { ttlMs, leftMs, owner, keys } = lease.alive;
      return { id: lease.id, ttlMs, leftMs, owner, keys };
    }
    case "ended":
      return leaseError(lease.id, "has ended, or was never granted");
    case "foreign":
      return leaseError(lease.id, "is another user's", "leaseForeign");
    case "unknown":
      throw new errors.ProtocolError("the state of a lease is unknown");
  }
}
