// The way of an event, from JetStream or from its queue to its ack.
//
// A replica runs one of these loops for each partition, or else `concurrency` of them.

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Broker } from "./broker.js";
import type { Checks } from "./checks.js";
import type { Config } from "./config.js";
import type { Consumer } from "./consumer.js";
import { type Database, OutOfTurnError } from "./database.js";
import { Deliveries, type Delivery } from "./deliveries.js";
import type { Event } from "./event.js";
import { Inbox } from "./inbox.js";
import type { Outages } from "./outages.js";
import { Pruner } from "./prune.js";
import { type Backlog, Queues, type Row } from "./queues.js";

/** The pause after a failed attempt, and while the queues are full. */
const PAUSE = 1000;
/**
 * The time for which a loop that has failed stays away from its event, so that a waiting replica gets the next attempt.
 *
 * It exceeds both the delay of a nak and a fetch, after which an idle replica can search the queues.
 */
const YIELD = 1100;
const LONGEST_SEARCH_WAIT = 5000;
const YIELD_ROW_EVERY = 10_000;

/** What the loops of one call of serve share. */
export interface Replica {
  config: Config;
  broker: Broker;
  consumers: Consumer[];
  checks: Checks;
  outages: Outages;
  backlog: Backlog;
}

/** Handles one event at a time, on its own connection to PostgreSQL. One task owns it. */
export class Loop {
  readonly #replica: Replica;
  readonly #checks: Checks;
  readonly #consumer: Consumer;
  readonly #db: Database;
  readonly #inbox: Inbox;
  readonly #queues: Queues;
  readonly #pruner: Pruner | undefined;
  /** A copy of the application's signal. Node.js would warn of a leak if over ten loops listened to that one. */
  readonly #ownStop: AbortSignal;
  /** The event that the loop is handling, for the log of an outage. */
  #inWork: Event | undefined;
  #nextYield = 0;

  constructor(replica: Replica, consumer: Consumer, db: Database, { prunes }: { prunes: boolean }) {
    const { config, checks } = replica;
    const age = config.pruneOlderThan;
    this.#replica = replica;
    this.#checks = checks;
    this.#ownStop = AbortSignal.any([config.signal]);
    this.#consumer = consumer;
    this.#db = db;
    this.#inbox = new Inbox(config, db, checks.access);
    this.#queues = new Queues(config, db, checks.access, replica.backlog);
    this.#pruner = age && prunes ? new Pruner(config, age, db, replica.consumers) : undefined;
  }

  /** Tries a made-up event's claim and the search of the queues, keeps nothing, and throws if PostgreSQL refuses. */
  async rehearse(): Promise<void> {
    const id = `probe ${randomBytes(6).toString("hex")}`;
    const { stream } = this.#replica.config;
    const event: Event = { id, stream, sequence: "0", subject: "", headers: {}, payload: new Uint8Array() };
    await this.#inbox.claims.rehearse(event, this.#queues.turnOf(event));
    await this.#queues.rehearse();
  }

  async run(stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      try {
        await this.#consume(stop);
      } catch (err) {
        await this.#replica.outages.pause(this.#db, err, this.#inWork);
        this.#inWork = undefined;
      }
    }
  }

  /**
   * Runs the checks, and then handles events until a stop or an outage.
   *
   * Both servers answer before the first fetch, so nobody counts up deliveries during an outage.
   */
  async #consume(stop: AbortSignal): Promise<void> {
    await this.#checks.run(this.#db, this.#inbox, this.#consumer, { evenIfRecent: true });
    this.#replica.outages.resume(this.#db);
    this.#queues.searchNext();
    const deliveries = new Deliveries(this.#replica.config, this.#consumer.durable.name, this.#replica.broker);
    try {
      while (!stop.aborted) {
        await this.#step(deliveries, stop);
        this.#inWork = undefined;
      }
    } finally {
      deliveries.close();
    }
  }

  /** Runs the checks that are due, and then does one thing: a step of the prune, a queued event, or a fetch. */
  async #step(deliveries: Deliveries, stop: AbortSignal): Promise<void> {
    await this.#testIdleConnection();
    if (this.#checks.areDue(this.#consumer)) {
      await this.#checks.run(this.#db, this.#inbox, this.#consumer);
      await this.#testIdleConnection(); // another loop's retries can have taken long
    }
    // Other work follows in the same step. Two slow checks could otherwise be due in turn for ever.
    if (stop.aborted) return;
    if (this.#pruner?.isDue()) return this.#pruner.step();
    const row = await this.#queues.take();
    if (row) return this.#handleRow(row);
    if (this.#replica.backlog.isFull()) {
      await this.#queues.warnOfFullTable();
      return sleep(PAUSE);
    }
    const delivery = await deliveries.fetch();
    if (delivery) return this.#handleDelivery(delivery);
  }

  /**
   * Sends a statement if the connection has been idle, so that a broken one shows before the next fetch.
   *
   * Otherwise it would show while this loop has the one message in flight.
   */
  async #testIdleConnection(): Promise<void> {
    if (this.#db.isIdle()) await this.#db.query("SELECT");
  }

  /**
   * Records a fetched event without an effect if it precedes the service's start, queues it if concurrency is above 1
   * or its aggregate has a queue, and otherwise handles it at once.
   *
   * JetStream is answered only after that transaction has ended. After an outage it gets no answer, and delivers the
   * event again.
   */
  async #handleDelivery(delivery: Delivery): Promise<void> {
    const { event } = delivery;
    this.#inWork = event;
    const exclusion = await this.#checks.start.excludes(delivery);
    if (exclusion) {
      await this.#inbox.skip(event, exclusion);
      delivery.ack();
    } else if (this.#replica.config.concurrency === 1) {
      await this.#handleAtOnce(delivery);
    } else {
      await this.#hold(delivery);
    }
  }

  /**
   * Makes an attempt at a fetched event and acks or naks it, or adds it to its aggregate's queue if there is one.
   *
   * Without concurrency, no event begins a queue.
   */
  async #handleAtOnce(delivery: Delivery): Promise<void> {
    const { event, attempt } = delivery;
    try {
      const isSettled = await delivery.keepDuring(this.#inbox.settle(event, attempt, this.#queues.turnOf(event)));
      if (isSettled) return delivery.ack();
      delivery.nak(PAUSE);
      if (this.#consumer.keepsOrder) await sleep(YIELD); // otherwise the pause would delay the other events
    } catch (err) {
      if (!(err instanceof OutOfTurnError)) throw err;
      await this.#hold(delivery);
    }
  }

  /** Stores a fetched event in its aggregate's queue, acks it, and handles a free first row of some queue. */
  async #hold(delivery: Delivery): Promise<void> {
    await this.#queues.store(delivery.event);
    delivery.ack();
    // Taking a row right away means that a stop does not leave the new one behind.
    // While the checks run, no row is taken, because it must not overtake their retries.
    const row = this.#checks.mayBeRetrying() ? undefined : await this.#queues.take();
    if (row) await this.#handleRow(row);
  }

  async #handleRow(row: Row): Promise<void> {
    this.#inWork = row.event;
    try {
      const isSettled = await this.#inbox.settle(row.event, row.attempt, row.lock);
      if (isSettled) return await this.#queues.delete(row);
      await this.#queues.putBack(row, PAUSE);
      await this.#yieldRow();
    } catch (err) {
      if (!(err instanceof OutOfTurnError)) throw err;
      this.#queues.lookAgain(row);
    } finally {
      this.#queues.release(row);
    }
  }

  /**
   * Sleeps until the other replicas have had time to find a failed row, but at most once in ten seconds.
   *
   * After each quick failure, that would double the time until the event becomes a dead letter.
   */
  async #yieldRow(): Promise<void> {
    if (performance.now() < this.#nextYield) return;
    // Their searches take about as long as those of this replica, and so are about as far apart.
    const time = YIELD + Math.min(this.#replica.backlog.searchInterval, LONGEST_SEARCH_WAIT);
    await sleep(time, undefined, { signal: this.#ownStop }).catch(() => {}); // a stop ends it early
    this.#nextYield = performance.now() + YIELD_ROW_EVERY;
  }
}
