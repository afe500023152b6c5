/**
 * When more calls arrive than the store can serve, the first in the queue has little time left. It
 * gives way to newer calls, or all would end just after their deadlines.
 */

/** A slow lap fades in about this time. Under a quota most laps are quick, but few calls are. */
const MEMORY_MS = 1000;
/** A call needs the time of so many laps, because those of a busy store vary widely. */
const LAPS_NEEDED = 4;

/**
 * Measures how long calls stay in flight while others wait. That is the time of a lap, in which as
 * many calls pass as there are in flight.
 */
export class Pace {
  private passed = 0;
  /** The most calls in flight in this lap. Just after a batch of answers there are fewer. */
  private slots = 0;
  private lapStart: number | undefined = undefined;
  private longestLapMs = 0;
  /** The second longest recent lap. After one slow lap, the queue may move quickly again. */
  private tookMs = 0;

  /** Tells it that no call waits. */
  reset(): void {
    this.passed = 0;
    this.slots = 0;
    this.lapStart = undefined;
    this.longestLapMs = 0;
    this.tookMs = 0;
  }

  /**
   * Returns whether a call whose turn has come should take it. In a burst the newest call has no
   * more time than the first, so all pass.
   */
  pass(time: number, end: number, newestEnd: number, inFlight: number): boolean {
    if (end - time < Math.min(LAPS_NEEDED * this.tookMs, (newestEnd - time) / 2)) return false;
    this.lapStart ??= time;
    this.slots = Math.max(this.slots, inFlight);
    if (++this.passed >= this.slots && time > this.lapStart) {
      const lapMs = time - this.lapStart;
      const kept = 1 - lapMs / MEMORY_MS;
      this.tookMs = Math.max(Math.min(lapMs, this.longestLapMs), this.tookMs * kept);
      this.longestLapMs = Math.max(lapMs, this.longestLapMs * kept);
      this.lapStart = time;
      this.passed = 0;
      this.slots = inFlight;
    }
    return true;
  }
}
