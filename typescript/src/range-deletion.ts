/** The deletion of a transactional range, with one transaction for each page. */

import type { CallOptions } from "./arguments";
import type { Context } from "./context";
import { PinionError, ProtocolError } from "./errors";
import { txnDeleteRange } from "./generated/codec";
import { type Range, toBoundsToDelete } from "./range";
import { call, plan } from "./transport/call";

const DELETE_PAGE = plan(txnDeleteRange, "commit", (answer) => answer.page);

/** Returns the number of deleted keys. */
export async function deleteTransactional(
  context: Context,
  range: Range,
  options: CallOptions | undefined,
): Promise<number> {
  const { dispatcher } = context;
  const queue = dispatcher.queues.atomicWrites;
  const bounds = toBoundsToDelete(range);
  let deadline = context.deadline(options);
  let count = 0;
  try {
    while (bounds) {
      const page = await call(dispatcher, queue, DELETE_PAGE, { ...bounds }, deadline);
      count += Number(page.deleted);
      if (page.resumeKey.length === 0) break;
      if (page.deleted === 0n && page.resumeKey.compare(bounds.start) <= 0) {
        throw new ProtocolError("a range deletion does not advance");
      }
      bounds.start = page.resumeKey;
      deadline = context.deadline(options).bind(deadline.cluster);
    }
  } catch (error) {
    // This flag promises that nothing was changed.
    if (count > 0 && error instanceof PinionError) error.retryable = false;
    throw error;
  }
  return count;
}
