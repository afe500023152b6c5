/** Waits that do not keep the process alive. */

import { clearTimeout, setTimeout } from "./timers";

export function sleep(delayMs: number): Promise<undefined> {
  return new Promise((resolve) => setTimeout(() => resolve(undefined), delayMs).unref());
}

/** Returns the first of the results, or undefined if none comes in time. */
export async function within<T>(limitMs: number, ...results: Promise<T>[]): Promise<T | undefined> {
  const late = Promise.withResolvers<undefined>();
  const timer = setTimeout(() => late.resolve(undefined), limitMs).unref();
  try {
    return await Promise.race([...results, late.promise]);
  } finally {
    clearTimeout(timer);
  }
}

/** Clients that have failed over together do not all act at once. */
export function jittered(periodMs: number): number {
  return periodMs * (0.8 + 0.4 * Math.random());
}
