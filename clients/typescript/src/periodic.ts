// Work that is due every five seconds, and that several loops can need at once.

import type { Database } from "./database.js";

const EVERY = 5000;

/** Lets one loop do some periodic work, while the other loops that need it wait. Those loops share it. */
export class Periodic {
  #running: Promise<void> | undefined;
  #due = 0;

  /**
   * Tells whether a loop must call run now, which is so from the outset, and again five seconds after each success.
   *
   * That stays so until a run has succeeded.
   */
  isDue(): boolean {
    return performance.now() >= this.#due;
  }

  isRunning(): boolean {
    return this.#running !== undefined;
  }

  /**
   * Connects the loop, and then either calls the given function or waits for the call that another loop has begun.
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
