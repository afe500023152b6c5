/** The calls `Txn.outcome` and `Txn.lease`, which may always be repeated. */

import { ConflictError, InvalidArgumentError, PinionError } from "./errors";
import { TimedOutError, UnavailableError } from "./errors";
import { type TxnCommitAnswer, txnOutcome, type TxnOutcomeRequest } from "./generated/codec";
import { type Answer, Call, type Plan, plan } from "./transport/call";
import { mismatchError } from "./transport/cluster";
import type { Deadline } from "./transport/deadline";
import type { Dispatcher } from "./transport/dispatcher";
import type { CallQueue } from "./transport/call-queue";
import type { Init } from "./wire/writer";

/** A try gets only a part of the time, because a store that hangs uses all that it gets. */
const TRY_SHARE = 1 / 4;
const TRY_MS_MIN = 250;
const TRY_MS_MAX = 3000;

const OUTCOME: Plan<Init<TxnOutcomeRequest>, TxnCommitAnswer, bigint> = {
  ...plan(txnOutcome, "read", (answer) => answer.committedTs, true),
  refuseForeign: ({ startTs = 0n }, foreignIds) =>
    foreignIds.has(startTs) ? mismatchError("the transaction is of an earlier cluster") : undefined,
};

/** A call that goes to one store after another. Its plan must be of one try. */
export class Question<Params extends object, Results extends Answer, Value> {
  /** How often it was sent. */
  tries = 0;

  constructor(
    private readonly dispatcher: Dispatcher,
    private readonly plan: Plan<Params, Results, Value>,
    private readonly params: NoInfer<Params>,
    private readonly queue: CallQueue = dispatcher.queues.questions,
  ) {}

  async ask(deadline: Deadline): Promise<Value> {
    const shareMs = Math.min(Math.max(deadline.leftMs() * TRY_SHARE, TRY_MS_MIN), TRY_MS_MAX);
    const tryMs = this.plan.isPatient ? undefined : shareMs;
    for (;;) {
      try {
        return await this.askOnce(deadline, tryMs);
      } catch (error) {
        if (!this.mayPass(error) || !(await this.dispatcher.backOff(deadline))) throw error;
      }
    }
  }

  private askOnce(deadline: Deadline, tryMs: number | undefined): Promise<Value> {
    return new Promise((resolve, reject) => {
      const counted =
        <T>(settle: (result: T) => void) =>
        (result: T): void => {
          if (call.wasSent) this.tries++;
          settle(result);
        };
      const { dispatcher, queue, plan, params } = this;
      const onValue = counted<Value>(resolve);
      const call = new Call(dispatcher, queue, plan, params, deadline, onValue, counted(reject));
      call.start(tryMs);
    });
  }

  private mayPass(error: unknown): boolean {
    if (error instanceof ConflictError) {
      return error.kind !== "rolledBack" || this.plan.method !== (txnOutcome as unknown);
    }
    return error instanceof UnavailableError || error instanceof TimedOutError;
  }
}

/** With the key last, a cut name could be that of another key, and get a wrong outcome. */
export function transactionName(startTs: bigint, key: Buffer): string {
  return `${key.toString("hex")}@${String(startTs).padStart(20, "0")}`;
}

/** Returns the timestamp of a transaction's commit, or null if it will never have one. */
export async function askOutcome(
  dispatcher: Dispatcher,
  name: string,
  deadline: Deadline,
): Promise<bigint | null> {
  const parts = /^((?:[0-9a-f]{2})+)@([0-9]{20})$/.exec(name);
  const startTs = BigInt(parts?.[2] ?? 0);
  if (!parts || startTs === 0n || startTs >= 2n ** 64n) {
    throw new InvalidArgumentError("this is not the name of a transaction");
  }
  const key = Buffer.from(parts[1], "hex");
  const question = new Question(dispatcher, OUTCOME, { startTs, key });
  try {
    return await question.ask(deadline);
  } catch (error) {
    if (error instanceof PinionError && error.kind === "rolledBack") return null;
    throw error;
  }
}
