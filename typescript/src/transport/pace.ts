/**
 * When more calls arrive than the store can serve, the first in line has little time left. It gives
 * way to newer calls, or all would end just after their deadlines.
 */

/**
 * Measures how long calls stay in flight while others wait. That is the time of a lap, in which as
 * many calls pass as there are in flight.
 */
export class Pace {
  private passed = 0;
  private lapStart: number | undefined = undefined;
  private lastLapMs = 0;
  /** The shorter of the last two laps. After one slow lap, the line may move quickly again. */
  private tookMs = 0;

  /** Tells it that no call waits. */
  reset(): void {
    this.passed = 0;
    this.lapStart = undefined;
    this.lastLapMs = 0;
    this.tookMs = 0;
  }

  /**
   * Returns whether a call whose turn has come should take it. In a burst the newest call has no
   * more time than the first, so all pass.
   */
  pass(time: number, end: number, newestEnd: number, places: number): boolean {
    if (end - time < Math.min(1.5 * this.tookMs, (newestEnd - time) / 2)) return false;
    this.lapStart ??= time;
    if (++this.passed >= places && time > this.lapStart) {
      const lapMs = time - this.lapStart;
      this.tookMs = Math.min(lapMs, this.lastLapMs);
      this.lastLapMs = lapMs;
      this.lapStart = time;
      this.passed = 0;
    }
    return true;
  }
}
