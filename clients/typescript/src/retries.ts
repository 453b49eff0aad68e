// Serves the requests of `relay inbox retry` and `redeliver`, the oldest first.
//
// All replicas take the same request, and those that come later wait for its row. So the retries keep their order.

import type { Config } from "./config.js";
import { labelOfRequest, type Request } from "./dead.js";
import type { Inbox } from "./inbox.js";
import { outwaitLocks } from "./locks.js";

/**
 * Retries the dead letters for which that is requested, and ends the request of each retry that fails.
 *
 * A failure ends its session, so a waiting replica gets the row and calls its handler, too. Each replica remembers its
 * failure until it has ended the request, or they would keep taking the row from each other. The loops share it, and
 * use it one at a time.
 */
export class Retries {
  readonly #config: Config;
  /** The retry that has failed, and whose request has not been ended yet. */
  #failure: { request: Request; reason: string } | undefined;

  constructor(config: Config) {
    this.#config = config;
  }

  /** Retries each dead letter whose retry is requested, the oldest first, until none is left or until a stop. */
  async serve(inbox: Inbox): Promise<void> {
    await this.#endFailedRequest(inbox);
    while (!this.#config.signal.aborted) {
      const request = await inbox.dead.findRequest();
      if (!request) return;
      await outwaitLocks(() => this.#retry(inbox, request), this.#config, labelOfRequest(request));
      await this.#endFailedRequest(inbox);
    }
  }

  async #retry(inbox: Inbox, request: Request): Promise<void> {
    const reason = await inbox.retry(request);
    if (reason !== undefined) this.#failure = { request, reason };
  }

  /** Turns the request of the last failed retry, if any, back into a plain dead letter, and forgets that failure. */
  async #endFailedRequest(inbox: Inbox): Promise<void> {
    if (!this.#failure) return;
    const { request, reason } = this.#failure;
    await outwaitLocks(() => inbox.dead.endRequest(request, reason), this.#config, labelOfRequest(request));
    this.#failure = undefined;
  }
}
