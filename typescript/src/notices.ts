/** What a client tells its program about failovers and losses. */

import { UndeterminedError } from "./errors";

/** A report for the program's log. It has no keys, values or tokens. */
export interface Notice {
  /**
   * - "failover": the client has left a store or a connection that failed.
   * - "move": the client has moved to a store that it prefers.
   * - "clusterChanged": the client follows another cluster that has replaced its own.
   * - "leaseLost": a held lease is lost, although this client has not given it up.
   * - "undetermined": a caller has got an `UndeterminedError`.
   */
  readonly kind: "failover" | "move" | "clusterChanged" | "leaseLost" | "undetermined";
  /** It is meant for people, and may change. */
  readonly message: string;
  /** The store that the client uses after a failover, a move or a change of the cluster. */
  readonly address?: string;
}

/** @internal */
export class Notices {
  /** An error may pass through several calls, such as nested transactions. */
  private readonly reported = new WeakSet<UndeterminedError>();

  constructor(private readonly onNotice: ((notice: Notice) => unknown) | undefined) {}

  /** The callback runs after the client's present step, and its errors are dropped. */
  send(notice: Notice): void {
    if (!this.onNotice) return;
    Promise.resolve(notice)
      .then(this.onNotice)
      .catch(() => undefined);
  }

  /** Reports an error that a caller gets, if it is an unknown outcome. */
  noteFailure(error: unknown): void {
    if (!(error instanceof UndeterminedError) || this.reported.has(error)) return;
    this.reported.add(error);
    // The error's message may quote a key.
    const why = error.kind ?? (error.cause instanceof Error ? error.cause.name : "no answer");
    this.send({ kind: "undetermined", message: `the outcome of a write is unknown (${why})` });
  }
}
