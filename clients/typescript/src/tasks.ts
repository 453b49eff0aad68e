// Waits for work that cannot be cancelled, up to a stop, an error or a deadline.

/**
 * Runs the works concurrently until all have returned, or until the first error, which aborts the others' signal and is
 * thrown when they have ended.
 */
export async function runAll(stop: AbortSignal, works: { run(stop: AbortSignal): Promise<void> }[]): Promise<void> {
  const failure = new AbortController();
  const signal = AbortSignal.any([stop, failure.signal]);
  await Promise.all(works.map((work) => work.run(signal).catch((err: unknown) => failure.abort(err))));
  failure.signal.throwIfAborted();
}

/**
 * Waits until the work ends or stop is aborted, which leaves the work running, and returns nothing in both cases, or
 * throws the work's error.
 */
export function runUntil(stop: AbortSignal, work: Promise<void>): Promise<void> {
  return new Promise((resolve, reject) => {
    const abandon = (): void => resolve();
    stop.addEventListener("abort", abandon, { once: true });
    void work.then(resolve, reject).finally(() => stop.removeEventListener("abort", abandon));
  });
}

/**
 * Returns the work's result, or calls late for one if the work takes longer than the milliseconds.
 *
 * If late throws, so does this function.
 */
export async function within<T>(milliseconds: number, work: T | Promise<T>, late: () => T): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const deadline = new Promise((resolve) => {
    timer = setTimeout(resolve, milliseconds);
  });
  try {
    return await Promise.race([work, deadline.then(late)]);
  } finally {
    clearTimeout(timer);
  }
}
