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
/** So such a window lets them take so many times their target. */
const PATIENT_TARGETS = 2.5;
/** A write should take one part in so many of its timeout. */
const TARGET_PART = 6;
/**
 * No further write starts after a silence of the least latency and one part in so many of the
 * target. The waiters then leave together, which costs an overloaded store far less.
 */
const SILENCE_PART = 4;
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
  readonly time: number;
}

export class SmallWindow {
  /** The newest writes, which count. */
  open = 0;
  /** The slots beyond the size. A silence lowers them, and probes raise them. */
  private extra = 0;
  /** The numbers of the newest writes that have started and ended. */
  private started = 0;
  private ended = 0;
  /** The latest latency and the least one, and the target of the latest write. */
  private latencyMs = 0;
  private fastestMs = 0;
  private targetMs = 0;
  /** When the latest answer came, or a write started while none was open. */
  private heardAt = 0;
  /** For how many ticks no write has ended, and whether one has since the last tick. */
  private ticks = 0;
  private hasMoved = false;

  constructor(
    private readonly sizeMax: number,
    private size = SIZE_FIRST,
  ) {}

  get hasRoom(): boolean {
    return this.open < this.size + this.extra;
  }

  start(time: number, timeoutMs: number): Ticket {
    this.targetMs = timeoutMs / TARGET_PART;
    if (++this.open === 1) {
      this.heardAt = time;
    } else if (time - this.heardAt > this.fastestMs + this.targetMs / SILENCE_PART) {
      this.extra = Math.min(this.extra, this.open - Math.ceil(this.size));
    }
    return { number: ++this.started, open: this.open, timeoutMs, time };
  }

  end(ticket: Ticket, tookMs: number, isDone: boolean): void {
    // A write that a later one has overtaken has waited for something else than the store's queue.
    if (ticket.number <= this.ended) return;
    if (isDone) {
      this.latencyMs = tookMs;
      this.heardAt = ticket.time + tookMs;
      if (this.fastestMs === 0 || tookMs < this.fastestMs) this.fastestMs = tookMs;
      this.resize(ticket, ticket.number - this.ended, tookMs);
    } else if (tookMs > ticket.timeoutMs / TARGET_PART) {
      // Its answer would have come later, by an unknown time.
      this.resize(ticket, 1, 2 * tookMs);
    }
    this.ended = ticket.number;
    const later = this.started - ticket.number;
    if (!isDone && later >= this.open) return;
    this.open = Math.min(this.open, later);
    this.extra = 0;
    this.hasMoved = true;
  }

  /** Notes that writes begin to wait. Returns the time until the first tick. */
  beginTicks(): number {
    this.ticks = 0;
    this.hasMoved = false;
    return this.periodMs;
  }

  /**
   * Lets writes pass stuck ones, and returns the time until the next tick. Ticks are counted, so
   * that a pause of this process is no stall.
   */
  tick(): number {
    if (this.hasMoved) return this.beginTicks();
    const stillMs = ++this.ticks * this.periodMs;
    if (stillMs < STUCK_MS) {
      // The time between probes doubles.
      if (Number.isInteger(Math.log2(this.ticks))) this.extra++;
      return this.periodMs;
    }
    const fitting = (this.open * this.targetMs) / (2 * stillMs);
    this.open = 0;
    this.extra = 0;
    if (stillMs >= this.targetMs) {
      // The stuck writes may still be in the store's queue, so few replace them.
      this.size = Math.max(Math.min(this.size, fitting), 1);
      return this.beginTicks();
    }
    // No write is late yet, so a long queue of stuck ones may pass quickly.
    this.size = Math.min(2 * this.size, this.sizeMax);
    return this.periodMs;
  }

  private get periodMs(): number {
    return Math.min(Math.max(2 * this.latencyMs, PROBE_MS_MIN), STUCK_MS);
  }

  /** Moves half of the way to the fitting size in a window's worth of answers. */
  private resize({ open, timeoutMs }: Ticket, answers: number, latencyMs: number): void {
    const patientMs = (PATIENT_TARGETS * timeoutMs) / TARGET_PART;
    const targetMs = open <= SIZE_EFFICIENT ? patientMs : timeoutMs / TARGET_PART;
    const fitting = latencyMs > 0 ? (open * targetMs) / latencyMs : Infinity;
    let { size } = this;
    if (latencyMs > targetMs) {
      const least = latencyMs > patientMs ? 1 : Math.min(size, SIZE_EFFICIENT);
      size = Math.min(size, open);
      const excess = Math.max(size - fitting, 0);
      this.size = Math.max(size - (excess * Math.min(answers / size, 1)) / 2, least);
    } else if (2 * open >= size && fitting > size) {
      const lack = Math.min(fitting - size, size);
      this.size = Math.min(size + (lack * Math.min(answers / size, 1)) / 2, this.sizeMax);
    }
  }
}
