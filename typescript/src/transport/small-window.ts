/**
 * A congestion window for small raw writes, which no store refuses for load. Its size follows from
 * Little's law: it is the number of writes that the store answers in a sixth of their timeout.
 *
 * tests/clients/rules.md has the rules, which all clients share.
 */

/** Many clients send so many writes each before the first answer tells them of an overload. */
const SIZE_FIRST = 16;
/** In a smaller window, writes share few packets and syncs. */
const SIZE_EFFICIENT = 24;
/** A write should take one part in so many of its timeout. */
const TARGET_PART = 6;
/**
 * The bounds of the time without an end after which a probe is sent. After the longer one, the
 * writes in flight no longer count.
 */
const PROBE_MS_MIN = 30;
const STUCK_MS = 500;

/** What the window knew when a write started. */
export interface Ticket {
  readonly number: number;
  /** The writes that counted then, with this one. */
  readonly open: number;
  readonly timeoutMs: number;
}

export class SmallWindow {
  /** The newest writes, which count. */
  open = 0;
  private probes = 0;
  /** The numbers of the newest writes that have started and ended. */
  private started = 0;
  private ended = 0;
  /** The latest latency, and the timeout of the latest write. */
  private latencyMs = 0;
  private timeoutMs = 0;
  /** For how long no write has ended, and whether one has since the last tick. */
  private stillMs = 0;
  private hasMoved = false;

  constructor(
    private readonly sizeMax: number,
    private size = SIZE_FIRST,
  ) {}

  get hasRoom(): boolean {
    return this.open < this.size + this.probes;
  }

  start(timeoutMs: number): Ticket {
    this.timeoutMs = timeoutMs;
    return { number: ++this.started, open: ++this.open, timeoutMs };
  }

  end(ticket: Ticket, tookMs: number, isDone: boolean): void {
    // A write that a later one has overtaken has waited for something else than the store's queue.
    if (ticket.number <= this.ended) return;
    if (isDone) {
      this.latencyMs = tookMs;
      this.resize(ticket, ticket.number - this.ended, tookMs);
    } else if (tookMs > ticket.timeoutMs / TARGET_PART) {
      // Its answer would have come later, by an unknown time.
      this.resize(ticket, 1, 2 * tookMs);
    }
    this.ended = ticket.number;
    const later = this.started - ticket.number;
    if (!isDone && later >= this.open) return;
    this.open = Math.min(this.open, later);
    this.probes = 0;
    this.hasMoved = true;
  }

  /** Notes that writes begin to wait. Returns the time until the first tick. */
  beginTicks(): number {
    this.stillMs = 0;
    this.hasMoved = false;
    return this.periodMs;
  }

  /**
   * Lets writes pass stuck ones, and returns the time until the next tick. Ticks are counted, so
   * that a pause of this process is no stall.
   */
  tick(): number {
    if (this.hasMoved) return this.beginTicks();
    this.stillMs += this.periodMs;
    if (this.stillMs < STUCK_MS) {
      this.probes++;
      return this.periodMs;
    }
    this.open = 0;
    this.probes = 0;
    if (this.stillMs >= this.timeoutMs / TARGET_PART) return this.beginTicks();
    // No write is late yet, so a long queue of stuck ones may pass quickly.
    this.size = Math.min(2 * this.size, this.sizeMax);
    return this.periodMs;
  }

  private get periodMs(): number {
    return Math.min(Math.max(2 * this.latencyMs, PROBE_MS_MIN), STUCK_MS);
  }

  /** Moves half of the way to the fitting size in a window's worth of answers. */
  private resize({ open, timeoutMs }: Ticket, answers: number, latencyMs: number): void {
    const targetMs = timeoutMs / TARGET_PART;
    const fitting = latencyMs > 0 ? (open * targetMs) / latencyMs : Infinity;
    let { size } = this;
    if (latencyMs > targetMs) {
      const least = latencyMs > 1.25 * targetMs ? 1 : Math.min(size, SIZE_EFFICIENT);
      size = Math.min(size, open);
      const excess = Math.max(size - fitting, 0);
      this.size = Math.max(size - (excess * Math.min(answers / size, 1)) / 2, least);
    } else if (2 * open >= size && fitting > size) {
      const lack = Math.min(fitting - size, size);
      this.size = Math.min(size + (lack * Math.min(answers / size, 1)) / 2, this.sizeMax);
    }
  }
}
