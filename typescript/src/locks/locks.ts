import { type Data, toBuffer } from "../arguments";
import type { Context } from "../context";
import { InvalidArgumentError } from "../errors";
import type { Renewals } from "../renewals";
import type { Watches } from "../watch";
import { Claims } from "./claims";
import { WaitQueues } from "./wait-queue";
import { Lock, type LockOptions } from "./lock";
import { Waiter } from "./waiter";

/** What the locks and elections of one client share. */
export class Locks {
  readonly waitQueues: WaitQueues;
  readonly claims: Claims;

  constructor(
    readonly context: Context,
    readonly renewals: Renewals,
    readonly watches: Watches,
  ) {
    this.waitQueues = new WaitQueues(context);
    this.claims = new Claims(context);
  }

  async acquire(name: Data, value: Data, options: LockOptions): Promise<Lock> {
    const waiter = new Waiter(this, toName(name), toBuffer("a value", value), options);
    return new Lock(this.context, this.claims, await waiter.acquire());
  }
}

/** Returns a copy of the name of a lock or an election. */
export function toName(name: Data): Buffer {
  const bytes = toBuffer("a lock's name", name);
  if (bytes.length === 0) throw new InvalidArgumentError("a lock's name must not be empty");
  return bytes;
}
