/**
 * Keeps a transaction's later writes out of its scans.
 *
 * The store holds the writes. Before it gets one that was made during a scan, `beginScan` makes it
 * keep the earlier state for that scan's pages. A scan that ends before then takes no further call.
 */

import type { Bounds } from "./range";

/** One scan, from the call that creates it. */
export class OpenScan {
  /** The range of its latest page, with all that follows. */
  rest: Bounds = { start: Buffer.alloc(0), end: Buffer.alloc(0) };
  /** It is 0 until the store knows the scan. */
  id = 0;
  hasEnded = false;
}

/** The scans of one try. */
export class OpenScans {
  /** The scans that the store does not know, by the number of unsent mutations before them. */
  private readonly unannounced = new Map<number, OpenScan[]>();
  private endedIds: number[] = [];
  private latestId = 0;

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

  /** Returns the scans that must begin before the unsent mutation at `index`. */
  announceBefore(index: number): OpenScan[] | undefined {
    const scans = this.unannounced.get(index)?.filter((scan) => !scan.hasEnded);
    if (scans) {
      this.unannounced.delete(index);
      for (const scan of scans) scan.id = ++this.latestId;
    }
    return scans?.length ? scans : undefined;
  }

  /** Notes that all `count` unsent mutations, at least one, are sent. */
  noteSent(count: number): void {
    for (const scan of this.unannounced.get(count) ?? []) this.add(scan, 0);
    this.unannounced.delete(count);
  }

  private add(scan: OpenScan, position: number): void {
    const others = this.unannounced.get(position);
    if (others) others.push(scan);
    else this.unannounced.set(position, [scan]);
  }
}
