// What becomes of an event: its effect, another attempt, or a dead letter. docs/any-language.md explains each step.

import type { JsMsg } from "@nats-io/jetstream";
import type pg from "pg";
import { Attempt } from "./attempt.js";
import type { Config } from "./config.js";
import type { Database } from "./database.js";
import { AttemptError, PermanentError } from "./errors.js";
import { type Event, messageOf } from "./message.js";
import { covers } from "./subjects.js";

const EVENT = "WHERE consumer = $1 AND event_id = $2";
const REGISTER = `INSERT INTO inbox_horizons (consumer) SELECT $1::text
  WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = $1) ON CONFLICT DO NOTHING`;
// With the key as its target, a claim fails if that key is dropped, or if another key would hide the event.
const CLAIM = `INSERT INTO processed_events (consumer, event_id) VALUES ($1, $2)
  ON CONFLICT (consumer, event_id) DO NOTHING`;
const RENEW = `UPDATE processed_events SET processed_at = now() ${EVENT}`;
const DELETE_DEAD = `DELETE FROM inbox_dead ${EVENT}`;
const STORE_DEAD = `INSERT INTO inbox_dead
  (consumer, event_id, stream, stream_sequence, subject, headers, payload, reason, attempts)
  VALUES ($1, $2, $3, $4, $5, $6::jsonb, $7, $8, $9)`;
// A request for a retry is a negative number of attempts.
const FIND_REQUEST = `SELECT event_id AS id FROM inbox_dead WHERE consumer = $1 AND attempts < 0
  ORDER BY stream_sequence LIMIT 1`;
const TAKE_REQUEST = `${DELETE_DEAD} AND attempts < 0 RETURNING subject, headers::text, payload`;
const END_REQUEST = `UPDATE inbox_dead SET attempts = -attempts, failed_at = now(), reason = $3
  ${EVENT} AND attempts < 0`;

const LONGEST_ID = 2000; // bytes; an entry of an index has at most 2704

/** One task owns it. */
export class Inbox {
  readonly #config: Config;
  readonly #name: string;
  readonly #db: Database;

  constructor(config: Config, db: Database) {
    this.#config = config;
    this.#name = config.name;
    this.#db = db;
  }

  /** Tells `relay verify` that a service without acks has pruned no ids. */
  async register(): Promise<void> {
    await this.#db.query(REGISTER, this.#name);
  }

  /** Answers JetStream after the transaction has ended. After an outage, the event comes again unanswered. */
  async handle(delivery: JsMsg): Promise<void> {
    const event = eventOf(delivery);
    try {
      await this.#db.transaction((client) => this.#attempt(client, delivery, event));
    } catch (failure) {
      if (!(failure instanceof AttemptError)) throw failure;
      const { deliveryCount } = delivery.info;
      if (!failure.permanent && deliveryCount < this.#config.attempts) {
        const trace = deliveryCount === 1 ? traceOf(failure) : "";
        this.#config.log.warn(report(event.id, "has failed, trying again", failure) + trace);
        delivery.nak(1000);
        return;
      }
      const isStored = await this.#db.transaction(() => this.#storeDead(delivery, event, failure));
      if (isStored) this.#config.log.error(report(event.id, "is a dead letter", failure) + traceOf(failure));
    }
    delivery.ack();
  }

  /** Serves the oldest request of `relay inbox retry` or `redeliver`. It returns false if there is none. */
  async retryDeadLetter(): Promise<boolean> {
    const [request] = (await this.#db.query<{ id: string }>(FIND_REQUEST, this.#name)).rows;
    if (!request) return false;
    try {
      await this.#db.transaction((client) => this.#retry(client, request.id));
    } catch (failure) {
      if (!(failure instanceof AttemptError)) throw failure;
      await this.#db.query(END_REQUEST, this.#name, request.id, storable(failure.message));
      this.#config.log.error(report(request.id, "stays a dead letter", failure) + traceOf(failure));
    }
    return true;
  }

  async #attempt(client: pg.Client, delivery: JsMsg, event: Event): Promise<void> {
    if (!(await this.#claim(event)) || this.#precedesStart(event, delivery)) return;
    if (event.id !== event.headers["Nats-Msg-Id"]?.[0]) {
      throw permanent("no usable Nats-Msg-Id, so a duplicate would not be recognised");
    }
    await this.#apply(client, event);
  }

  async #retry(client: pg.Client, id: string): Promise<void> {
    await this.#db.query(CLAIM, this.#name, id); // a replay or a prune may have deleted its claim
    const [dead] = (await this.#db.query(TAKE_REQUEST, this.#name, id)).rows;
    if (!dead) return; // another replica has served the request
    const event: Event = { id, subject: dead.subject, headers: JSON.parse(dead.headers) ?? {}, payload: dead.payload };
    if (this.#precedesStart(event)) throw permanent("the event precedes the service's start time");
    await this.#apply(client, event);
  }

  /** Records the event's id, and returns false for a duplicate. */
  async #claim(event: Event): Promise<boolean> {
    const claim = await this.#db.query(CLAIM, this.#name, event.id);
    if (claim.rowCount === 1) {
      await this.#db.query(DELETE_DEAD, this.#name, event.id); // its retry would repeat the effect
      return true;
    }
    // The id must outlive a repair's copy, too.
    if ("Relay-Repaired" in event.headers) await this.#db.query(RENEW, this.#name, event.id);
    return false;
  }

  async #apply(client: pg.Client, event: Event): Promise<void> {
    for (const [subject, handler] of Object.entries(this.#config.handlers)) {
      if (covers(subject, event.subject)) return new Attempt(client, messageOf(event), this.#config).run(handler);
    }
    throw permanent("no handler for the event's subject: run relay inbox retry once each replica has one");
  }

  async #storeDead({ info }: JsMsg, event: Event, failure: AttemptError): Promise<boolean> {
    if (!(await this.#claim(event))) return false;
    const headers = Object.entries(event.headers).map(([name, values]) => [storable(name), values.map(storable)]);
    const content = [storable(event.subject), JSON.stringify(Object.fromEntries(headers)), event.payload];
    const source = [info.stream, info.streamSequence, ...content];
    await this.#db.query(STORE_DEAD, this.#name, event.id, ...source, storable(failure.message), info.deliveryCount);
    return true;
  }

  /** The time of the commit decides, because a repair stores old events with new times. */
  #precedesStart(event: Event, delivery?: JsMsg): boolean {
    const { startTime } = this.#config;
    if (!startTime) return false;
    const moment = Date.parse(event.headers["Relay-Committed-At"]?.[0]) || delivery?.time.getTime();
    return moment !== undefined && moment < startTime.getTime();
  }
}

function eventOf(delivery: JsMsg): Event {
  const headers = Object.fromEntries(delivery.headers ?? []);
  const given = headers["Nats-Msg-Id"]?.[0];
  const fitsTheKey = given && given === storable(given) && Buffer.byteLength(given) <= LONGEST_ID;
  const id = fitsTheKey ? given : `${delivery.info.stream} message ${delivery.seq}`; // relay verify looks for this form
  return { id, subject: delivery.subject, headers, payload: delivery.data };
}

/** Replaces the character that PostgreSQL refuses. */
function storable(text: string): string {
  return text.replaceAll("\0", "\ufffd");
}

function permanent(reason: string): AttemptError {
  return new AttemptError(reason, { cause: new PermanentError() });
}

function report(id: string, outcome: string, failure: AttemptError): string {
  return `event ${JSON.stringify(id)} ${outcome}: ${JSON.stringify(failure.message)}`;
}

/** Returns the frames of an unexpected error's stack, each after a line break. */
function traceOf({ cause, permanent }: AttemptError): string {
  if (permanent || !(cause instanceof Error)) return "";
  return cause.stack?.match(/\n +at .*/g)?.join("") ?? "";
}
