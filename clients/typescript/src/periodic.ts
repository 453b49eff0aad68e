// Work that is due every five seconds, and that several loops can need at once.

import type { Database } from "./database.js";

const EVERY = 5000;

/** Lets one loop do some periodic work, while the other loops that need it wait. Those loops share it. */
export class Periodic {
  #running: Promise<void> | undefined;
  #due = 0;

  /** Tells whether a loop must call run now. That stays so until a run has succeeded. */
  isDue(): boolean {
    return performance.now() >= this.#due;
  }

  isRunning(): boolean {
    return this.#running !== undefined;
  }

  /**
   * Does the work on a loop's connection, or waits for the loop that is doing it.
   *
   * The waiting loops share its error. If each tried in turn, each would wait out its own silent connection.
   */
  async run(db: Database, work: () => Promise<void>): Promise<void> {
    await db.connect(); // a loop that gets no connection must not fail the others
    this.#running ??= this.#run(work).finally(() => {
      this.#running = undefined;
    });
    await this.#running;
  }

  async #run(work: () => Promise<void>): Promise<void> {
    this.#due = 0;
    await work();
    this.#due = performance.now() + EVERY;
  }
}
