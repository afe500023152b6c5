/** Names the user's limit when a call runs out of time behind calls that the limit holds back. */

import { type PinionError, TimedOutError } from "../errors";
import { now } from "./deadline";
import { RATE_LIMITED } from "./retry";

/** A call that a limit holds back is refused again within this time. */
export const RECENT_MS = 2000;
export const UNSENT = "the deadline has passed before the call was sent";

/** A client's last refusal by its user's limit. */
export class RecentLimit {
  private message = "";
  private at = -Infinity;

  note(error: PinionError): void {
    if (error.code !== RATE_LIMITED) return;
    this.message = error.message;
    this.at = now();
  }

  isRecent(): boolean {
    return now() - this.at < RECENT_MS;
  }

  /** Returns the error of a call whose time has run out in its queue, if the refusal is recent. */
  unsentError(): PinionError | undefined {
    if (!this.isRecent()) return undefined;
    const error = new TimedOutError(`${UNSENT}: ${this.message}`);
    error.code = RATE_LIMITED;
    return error;
  }
}
