// Records the service's subjects in inbox_consumers.history, in the format of Go's inboxrow.History.
//
// JetStream keeps a consumer's position when its filter changes, and forgets the former filter. By this record,
// `relay verify` and the watcher tell a lost event from one that was never meant for the service.
//
// Each entry of "filters" is a span of time with one filter. Its key "lacking" has the handlers' subjects that this
// filter skips. Once the filter gets such a subject, those entries get it too, so that the skipped events count as lost.

import type { ConsumerInfo } from "@nats-io/jetstream";
import pg from "pg";
import type { Config } from "./config.js";
import type { Database } from "./database.js";
import type { Durable } from "./partitions.js";
import { uncovered } from "./subjects.js";

const MAY_RECORD = `SELECT 1 FROM pg_attribute, unnest('{SELECT,INSERT,UPDATE}'::text[]) privilege
  WHERE attrelid = to_regclass('inbox_consumers') AND attname = 'history'
  HAVING bool_and(has_table_privilege(attrelid, privilege))`;
const LOAD = "SELECT (SELECT history::text FROM inbox_consumers WHERE stream = $1 AND durable = $2) AS text";
const SAVE = `INSERT INTO inbox_consumers AS c (stream, durable, consumer, history) VALUES ($1, $2, $3, $4::jsonb)
  ON CONFLICT (stream, durable) DO UPDATE SET consumer = excluded.consumer, history = excluded.history
  WHERE c.history IS NOT DISTINCT FROM $5::jsonb`;
/** The classes of SQLSTATE of a constraint, a policy and a trigger. */
const REFUSALS = /^(23|42|P0)/;

const MOST_TRIES = 5;
const MOST_FILTERS = 100;
/** How often a replica confirms that it has the handler of a lacking subject. */
const CONFIRM_EVERY = 30_000;
/** The time without a confirmation after which the service no longer has that handler. */
const FORGET_AFTER = 3_600_000;

type Position = { sequence: number; at: string };
type Lacking = Record<string, { since: string; confirmed: string }>;
type Entry = { subjects: string[] | null; first?: Position; last?: Position; after_gap?: boolean; lacking?: Lacking };
export type Stored = { created?: string; filters?: Entry[] };

/** Records in inbox_consumers which subjects each JetStream consumer's filter has had. The loops share it. */
export class History {
  readonly #config: Config;
  /** The filter of each consumer at this replica's previous check. */
  readonly #formerFilters = new Map<string, string[]>();
  #warned = false;

  constructor(config: Config) {
    this.#config = config;
  }

  /**
   * Adds the consumer's present filter and position to its history in inbox_consumers.
   *
   * It writes nothing if nothing has changed, or if the role may not.
   */
  async record(db: Database, durable: Durable, info: ConsumerInfo): Promise<void> {
    const mayRecord = (await db.query(MAY_RECORD)).rows.length > 0;
    if (!mayRecord) {
      this.#warn("the role needs SELECT, INSERT and UPDATE on inbox_consumers, with its column history");
      return;
    }
    try {
      for (let tries = 0; tries < MOST_TRIES; tries++) {
        if (await this.#save(db, durable, info)) {
          this.#formerFilters.set(durable.name, filterOf(info));
          return;
        }
      }
    } catch (err) {
      if (!(err instanceof pg.DatabaseError && REFUSALS.test(err.code ?? ""))) throw err;
      this.#warn(err.message);
    }
  }

  /** Loads, updates and saves the history, and returns false if another replica has changed the row meanwhile. */
  async #save(db: Database, durable: Durable, info: ConsumerInfo): Promise<boolean> {
    const { stream, name } = this.#config;
    const [{ text }] = (await db.query(LOAD, stream, durable.name)).rows;
    const stored: Stored = JSON.parse(text ?? "null") ?? {};
    const history = JSON.stringify(updated(stored, info, durable.subjects, this.#formerFilters.get(durable.name)));
    if (history === JSON.stringify(stored)) return true;
    const saved = await db.query(SAVE, stream, durable.name, name, history, text);
    return saved.rowCount === 1;
  }

  #warn(reason: string): void {
    if (this.#warned) return;
    this.#warned = true;
    this.#config.log.warn(`cannot record the service's subjects, so no alert tells of a skipped one: ${reason}`);
  }
}

/**
 * Returns the consumer's history of filters with its last entry extended to the present position, or with a new entry
 * if the filter has changed or skips a different set of the handlers' subjects.
 */
export function updated(stored: Stored, info: ConsumerInfo, handled: string[], formerFilter?: string[]): Stored {
  if (isOutdated(info, stored)) return stored;
  const history = historyOf(info, stored);
  const present = filterOf(info);
  const now = positionOf(info);
  const entry: Entry = { subjects: present, first: now, last: now };

  // Without "first", an entry holds since the consumer's creation.
  const oldest: Entry = info.delivered.consumer_seq ? entry : { subjects: present, last: now };
  let filters = history.filters?.length ? history.filters : [oldest];
  const lacked = filters[filters.length - 1].lacking ?? {};
  const lacking = lackingOf(lacked, present, handled, now.at);
  for (const [subject, { since }] of Object.entries(lacked)) {
    if (uncovered([subject], present).length === 0) {
      filters = filters.map((earlier) => backdated(earlier, subject, since));
    }
  }

  const latest = { ...filters[filters.length - 1] };
  const hasAdvanced = now.sequence > (latest.last?.sequence ?? 0);
  if (areSame(subjectsOf(latest), present) && areSame(Object.keys(lacking), Object.keys(lacked))) {
    if (hasAdvanced) latest.last = now;
    if (latest.lacking) latest.lacking = lacking;
    return { ...history, filters: [...filters.slice(0, -1), latest] };
  }

  // After a restore of the database, the filter may have been wider for long, and those events' effects are lost.
  const widenedUnseen = areSame(formerFilter ?? present, present) && uncovered(present, subjectsOf(latest)).length > 0;
  const gap = widenedUnseen && hasAdvanced ? { after_gap: true } : {};
  return { ...history, filters: [...filters, { ...entry, ...gap, lacking }].slice(-MOST_FILTERS) };
}

/** Tells whether the given history has a newer consumer or filter than the info, as another replica can record. */
function isOutdated(info: ConsumerInfo, stored: Stored): boolean {
  const latest = stored.filters?.at(-1);
  if (!latest?.last || Date.parse(latest.last.at) < Date.parse(positionOf(info).at)) return false;
  return !hasSameCreation(info, stored) || !areSame(subjectsOf(latest), filterOf(info));
}

/** Returns the given history if it is about this consumer, and an empty one if the consumer was recreated. */
function historyOf(info: ConsumerInfo, stored: Stored): Stored {
  if (hasSameCreation(info, stored)) return stored;
  // A move of the stream gives a consumer a new time of creation, but keeps its position.
  const recorded = stored.filters?.at(-1)?.last?.sequence ?? 0;
  const hasMoved = recorded > 0 && info.delivered.consumer_seq > 0 && info.delivered.stream_seq >= recorded;
  return { ...(hasMoved ? stored : {}), created: info.created };
}

/**
 * Tells whether the consumer and the stored history have the same time of creation, within a second.
 *
 * An older NATS server reports a slightly later time after its first restart.
 */
function hasSameCreation(info: ConsumerInfo, stored: Stored): boolean {
  return stored.created !== undefined && Math.abs(Date.parse(stored.created) - Date.parse(info.created)) <= 1000;
}

/**
 * Returns the handlers' subjects that the filter skips, each with the times when a replica first and last reported its
 * handler, and without those that no replica has reported for an hour.
 *
 * During a rollout, an old replica keeps the subjects that a new one has reported, although it lacks their handlers.
 */
function lackingOf(lacked: Lacking, present: string[], handled: string[], now: string): Lacking {
  const lacking: Lacking = {};
  for (const subject of uncovered([...Object.keys(lacked), ...handled], present)) {
    const span = lacked[subject] ?? { since: now, confirmed: now };
    const age = Date.parse(now) - Date.parse(span.confirmed);
    if (handled.includes(subject) && age >= CONFIRM_EVERY) {
      lacking[subject] = { ...span, confirmed: now };
    } else if (age < FORGET_AFTER) {
      lacking[subject] = span;
    }
  }
  return lacking;
}

/**
 * Returns a history entry with the subject added to its filter if its "lacking" has that subject since exactly the
 * given time, and otherwise unchanged.
 *
 * Another time means that the subject was lacking for an earlier handler, which is forgotten.
 */
function backdated(entry: Entry, subject: string, since: string): Entry {
  if (entry.lacking?.[subject]?.since !== since) return entry;
  return { ...entry, subjects: [...subjectsOf(entry), subject].sort() };
}

function positionOf(info: ConsumerInfo): Position {
  return { sequence: info.delivered.stream_seq, at: info.ts as string }; // each supported server sends its time
}

function filterOf({ config }: ConsumerInfo): string[] {
  return [...(config.filter_subjects ?? [config.filter_subject || ">"])].sort();
}

function subjectsOf(entry: Entry): string[] {
  return entry.subjects?.length ? entry.subjects : [">"];
}

function areSame(some: string[], others: string[]): boolean {
  return some.length === others.length && some.every((subject) => others.includes(subject));
}
