/**
 * Keeps a transaction's later writes out of its scans.
 *
 * The store holds the writes. Before it gets one that was made during a scan, `beginScan` makes it
 * keep the earlier state for that scan's pages. A scan that ends before then takes no further call.
 */

import { type Data, toBuffer } from "./arguments";
import type { Mutation } from "./changes";
import { type PinionError, StoreError } from "./errors";
import type { Bounds } from "./range";

/** One scan, from the call that creates it. */
export class OpenScan {
  /** The range of its latest page, with all that follows. */
  rest: Bounds = { start: Buffer.alloc(0), end: Buffer.alloc(0) };
  /** It is 0 until the store knows the scan. */
  id = 0;
  /** The error of its `beginScan`. */
  refusal: PinionError | undefined;
  /** How many of the later keys cannot be in the rest of its range. */
  passedKeys = 0;
  hasEnded = false;
}

/** The scans of one try. */
export class OpenScans {
  /** The scans that the store does not know, by the number of unsent mutations before them. */
  private readonly unannounced = new Map<number, OpenScan[]>();
  private endedIds: number[] = [];
  private latestId = 0;
  /** The keys that were changed since the first `beginScan`. */
  private readonly laterKeys: Data[] = [];

  begin(unsentMutations: number): OpenScan {
    const scan = new OpenScan();
    this.add(scan, unsentMutations);
    return scan;
  }

  end(scan: OpenScan): void {
    if (!scan.hasEnded && scan.id !== 0) this.endedIds.push(scan.id);
    scan.hasEnded = true;
  }

  /** Returns the ids for `endScan`. */
  takeEnded(): number[] {
    const ids = this.endedIds;
    this.endedIds = [];
    return ids;
  }

  /** Notes the unsent mutation at `index`, and returns the scans that must begin before it. */
  announceBefore(mutation: Mutation, index: number): OpenScan[] | undefined {
    const scans = this.unannounced.get(index)?.filter((scan) => !scan.hasEnded);
    if (scans) {
      this.unannounced.delete(index);
      for (const scan of scans) {
        scan.id = ++this.latestId;
        scan.passedKeys = this.laterKeys.length;
      }
    }
    if (this.latestId > 0 && mutation.which !== "check" && mutation.key !== undefined) {
      this.laterKeys.push(mutation.key);
    }
    return scans?.length ? scans : undefined;
  }

  /** Notes that all `count` unsent mutations, at least one, are sent. */
  noteSent(count: number): void {
    for (const scan of this.unannounced.get(count) ?? []) this.add(scan, 0);
    this.unannounced.delete(count);
  }

  /** Fails if the page may show a later write, because a store of 0.5.0 lacks `beginScan`. */
  checkPage(scan: OpenScan): void {
    if (!scan.refusal) return;
    const { start, end } = scan.rest;
    const isAhead = (key: Buffer): boolean =>
      start.compare(key) <= 0 && (end.length === 0 || key.compare(end) < 0);
    if (this.laterKeys.slice(scan.passedKeys).some((key) => isAhead(toBuffer("a key", key)))) {
      const why = scan.refusal.message;
      throw new StoreError(`the transaction has changed a key ahead of its scan: ${why}`);
    }
    scan.passedKeys = this.laterKeys.length;
  }

  private add(scan: OpenScan, position: number): void {
    const others = this.unannounced.get(position);
    if (others) others.push(scan);
    else this.unannounced.set(position, [scan]);
  }
}
