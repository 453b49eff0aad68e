// What becomes of an event: its effect, another attempt, or a dead letter. docs/any-language.md explains each step.

import type pg from "pg";
import type { Access } from "./access.js";
import { Attempt } from "./attempt.js";
import type { Turn } from "./claim_statement.js";
import { Claims } from "./claims.js";
import type { Config } from "./config.js";
import type { Database } from "./database.js";
import { DeadLetters, labelOfRequest, type Request } from "./dead.js";
import { AttemptError, PermanentError } from "./errors.js";
import { committedAt, type Event, headerOf, labelOf, microsOf } from "./event.js";
import { qualifiedId } from "./fingerprint.js";
import { outwaitLocks, withShortWaits } from "./locks.js";
import { messageOf } from "./message.js";
import { patternOf } from "./partitions.js";
import type { Exclusion } from "./start.js";
import { covers } from "./subjects.js";

const SLOW = 20_000;

const DISCARD = `INSERT INTO inbox_discarded (consumer, event_id, reason)
  VALUES ($1, $2, 'it was committed before the service''s start, and a repair has sent it to a new stream')
  ON CONFLICT DO NOTHING`;
const NO_ID = "no usable Nats-Msg-Id, or unreadable headers, so a duplicate would not be recognised";
const NO_HANDLER =
  "no handler for the event's subject: run relay inbox retry once each replica has one; " +
  "later events of its aggregate may have been handled already";
const collision = (id: string): string =>
  `another source has issued the id "${id}" for a different event: give each source a name of its own, ` +
  "or ids that are UUIDs; a retry handles this one as an event of its own, possibly after later events";
const reissued = (id: string): string =>
  `the id "${id}" has come again with other content: retry this event if the ids have begun again, ` +
  "and discard it if its row was changed and sent again; " +
  "a retry applies such a row twice, and can come after later events";

/** Runs the handlers of events and of retried dead letters, and decides what becomes of a failure. One loop owns it. */
export class Inbox {
  readonly claims: Claims;
  readonly dead: DeadLetters;
  readonly #config: Config;
  readonly #db: Database;
  readonly #access: Access;
  #lastReason = "";

  constructor(config: Config, db: Database, access: Access) {
    this.#config = config;
    this.#db = db;
    this.#access = access;
    this.claims = new Claims(config.name, db, access);
    this.dead = new DeadLetters(config, db, access);
  }

  /**
   * Attempts an event once, stores it as a dead letter if it fails for good, and tells whether either has committed.
   *
   * If neither has, the event is to be tried again.
   */
  async settle(event: Event, attempt: number, turn: Turn): Promise<boolean> {
    try {
      await this.claims.transaction(event, turn, (client, claimedId) => this.#attempt(client, event, claimedId));
    } catch (failure) {
      if (!(failure instanceof AttemptError)) throw failure;
      const isLast = failure.permanent || attempt >= this.#config.attempts;
      // The failure has ended its session, so another replica may have claimed the event meanwhile.
      const setAside = () => this.#setAside(event, attempt, failure);
      const isSetAside = isLast && (await outwaitLocks(setAside, this.#config, labelOf(event)));
      if (!isSetAside) this.#logFailure(event, attempt, failure);
      return isSetAside;
    }
    return true;
  }

  /** Records an event that precedes the service's start as processed, without calling its handler. */
  async skip(event: Event, exclusion: Exclusion): Promise<void> {
    const isDiscarded = exclusion === "repaired history" && this.#access.discards;
    await this.#db.bookkeeping(async () => {
      const claimedId = await this.claims.claim(event);
      if (claimedId && isDiscarded) await this.#db.query(DISCARD, this.#config.name, claimedId);
    });
  }

  /** Runs a dead letter's handler once and deletes the letter, or logs and returns the reason if that fails. */
  async retry(request: Request): Promise<string | undefined> {
    let label = labelOfRequest(request);
    try {
      await this.#db.transaction(async (client) => {
        const event = await this.dead.takeRequest(request);
        if (!event) return;
        label = labelOf(event);
        await this.#retry(client, event);
      });
    } catch (failure) {
      if (!(failure instanceof AttemptError)) throw failure;
      this.#config.log.error(`an event stays a dead letter: ${label} ${reasonOf(failure)}${traceOf(failure)}`);
      return failure.message;
    }
    return undefined;
  }

  async #attempt(client: pg.Client, event: Event, claimedId: string | undefined): Promise<void> {
    if (claimedId === undefined) return;
    if (claimedId !== event.id) {
      throw permanent(claimedId === qualifiedId(event) ? collision(event.id) : reissued(event.id));
    }
    if (event.id !== headerOf(event, "Nats-Msg-Id")) throw permanent(NO_ID);
    await this.#apply(client, event);
  }

  async #retry(client: pg.Client, event: Event): Promise<void> {
    const { startTime } = this.#config;
    const committed = committedAt(event);
    if (startTime && committed && committed < microsOf(startTime)) {
      throw permanent("the event precedes the service's start time");
    }
    await this.#apply(client, event);
  }

  /** Calls the handler of the event's subject, and logs a warning if it is slow. */
  async #apply(client: pg.Client, event: Event): Promise<void> {
    const { handlers, log } = this.#config;
    const subject = Object.keys(handlers).find((key) => covers(patternOf(key), event.subject));
    if (!subject) throw permanent(NO_HANDLER);
    const warning = setTimeout(() => log.warn(`a handler is slow: ${labelOf(event)}`), SLOW);
    try {
      await new Attempt(client, messageOf(event), this.#config).run(handlers[subject]);
    } finally {
      clearTimeout(warning);
    }
  }

  /** Stores a failed event as a dead letter, unless its id has been recorded meanwhile. */
  async #setAside(event: Event, attempt: number, failure: AttemptError): Promise<void> {
    const id = await this.#db.bookkeeping(async () => {
      const claimedId = await withShortWaits(this.#db, () => this.claims.claim(event));
      if (claimedId) await this.dead.store({ ...event, id: claimedId }, failure.message, attempt);
      return claimedId;
    });
    if (id === undefined) return;
    const label = labelOf({ ...event, id });
    this.#config.log.error(`an event is a dead letter: ${label} ${reasonOf(failure)}${traceOf(failure)}`);
  }

  /** Logs a failed attempt that will be repeated. A failure that repeats each second has its stack only once. */
  #logFailure(event: Event, attempt: number, failure: AttemptError): void {
    const reason = reasonOf(failure);
    const trace = attempt === 1 || reason !== this.#lastReason ? traceOf(failure) : "";
    this.#lastReason = reason;
    this.#config.log.warn(`an event failed, trying again: ${labelOf(event)} attempt=${attempt} ${reason}${trace}`);
  }
}

/** Builds a permanent AttemptError from a reason. No handler has caused it, so it has no stack worth logging. */
function permanent(reason: string): AttemptError {
  const cause = new PermanentError();
  cause.stack = "";
  return new AttemptError(reason, { cause });
}

function reasonOf(failure: AttemptError): string {
  return `reason=${JSON.stringify(failure.message)}`;
}

/** Returns the stack frames of the handler's error as one text, each after a line break. */
function traceOf({ cause }: AttemptError): string {
  if (!(cause instanceof Error)) return "";
  return cause.stack?.match(/\n +at .*/g)?.join("") ?? "";
}
