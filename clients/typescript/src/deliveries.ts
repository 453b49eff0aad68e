// Fetches messages from the JetStream consumer, one at a time.
//
// The client's own fetch would subscribe anew for each message, and drop one that arrives a second late.

import { setTimeout as sleep } from "node:timers/promises";
import { createInbox, type Msg, nanos, type Subscription } from "@nats-io/transport-node";
import type { Broker } from "./broker.js";
import type { Config } from "./config.js";
import { type Event, storable } from "./event.js";
import { within } from "./tasks.js";

export const FETCH_WAIT = 1000;
const PULL = JSON.stringify({ batch: 1, expires: nanos(FETCH_WAIT) });
const PROGRESS_EVERY = 3000;
const EXPIRED = 408;
const LONGEST_ID = 2000; // bytes; an entry of an index has at most 2704

/** A message for which JetStream awaits an answer. */
export class Delivery {
  readonly event: Event;
  readonly attempt: number;
  readonly storedAt: bigint;
  readonly #msg: Msg;

  constructor(msg: Msg, ackSubject: string) {
    // After $JS.ACK, the longer form of that subject has a domain and an account.
    const tokens = ackSubject.split(".");
    const [stream, , deliveries, sequence, , nanoseconds] = tokens.slice(tokens.length === 9 ? 2 : 4);
    this.event = eventOf(msg, stream, sequence);
    this.attempt = Number(deliveries);
    this.storedAt = BigInt(nanoseconds) / 1000n;
    this.#msg = msg;
  }

  /**
   * Awaits an attempt, and meanwhile tells JetStream every few seconds that the message is in progress.
   *
   * Otherwise JetStream would redeliver the event of a slow handler. Another replica could only wait for its claim, and
   * each delivery would use up an attempt.
   */
  keepDuring(attempt: Promise<boolean>): Promise<boolean> {
    const progress = setInterval(() => this.#reportProgress(), PROGRESS_EVERY);
    return attempt.finally(() => clearInterval(progress));
  }

  #reportProgress(): void {
    try {
      this.#msg.respond("+WPI");
    } catch {
      // The connection is closed, which the loop's next fetch reports.
    }
  }

  ack(): void {
    this.#msg.respond("+ACK");
  }

  nak(milliseconds: number): void {
    this.#msg.respond(`-NAK ${JSON.stringify({ delay: nanos(milliseconds) })}`);
  }
}

/** Fetches one message at a time from the JetStream consumer. One loop owns it, until the next outage. */
export class Deliveries {
  readonly #subject: string;
  readonly #broker: Broker;
  readonly #subscription: Subscription;
  readonly #answers: (Msg | Error)[] = [];
  #onAnswer: (() => void) | undefined;

  constructor(config: Config, durable: string, broker: Broker) {
    this.#subject = `$JS.API.CONSUMER.MSG.NEXT.${config.stream}.${durable}`;
    this.#broker = broker;
    this.#subscription = broker.client.subscribe(createInbox(config.natsOptions?.inboxPrefix), {
      callback: (err, msg) => {
        this.#answers.push(err ?? msg);
        this.#onAnswer?.();
      },
    });
  }

  /** Fetches the next message, or returns nothing if none comes within about a second. */
  async fetch(): Promise<Delivery | undefined> {
    if (this.#answers.length === 0) await this.#pull(); // otherwise an earlier request has been answered late
    const answer = this.#answers.shift();
    if (!answer) return undefined;
    if (answer instanceof Error) throw answer;
    if (answer.reply) return new Delivery(answer, answer.reply);
    if (answer.headers?.code === EXPIRED) return undefined;
    const enoughLoopsAsk = answer.headers?.description === "Exceeded MaxWaiting";
    if (enoughLoopsAsk) return sleep(FETCH_WAIT, undefined);
    throw new Error(`JetStream has refused a fetch: ${answer.headers?.status}`);
  }

  close(): void {
    this.#subscription.unsubscribe();
  }

  async #pull(): Promise<void> {
    const answered = new Promise<void>((resolve) => {
      this.#onAnswer = resolve;
    });
    this.#broker.client.publish(this.#subject, PULL, { reply: this.#subscription.getSubject() });
    await within(2 * FETCH_WAIT, answered, () => {});
  }
}

function eventOf(msg: Msg, stream: string, sequence: string): Event {
  const headers = headersOf(msg);
  const given = headers["Nats-Msg-Id"]?.[0];
  const fitsTheKey = given && given === storable(given) && Buffer.byteLength(given) <= LONGEST_ID;
  const id = fitsTheKey ? given : `${stream} message ${sequence}`; // relay verify looks for this form
  return { id, stream, sequence, subject: msg.subject, headers, payload: msg.data };
}

/**
 * Returns a message's headers, or none if one of them is malformed.
 *
 * The client refuses them all in that case. The message then has no id, and becomes a dead letter.
 */
function headersOf(msg: Msg): Event["headers"] {
  try {
    return Object.fromEntries(msg.headers ?? []);
  } catch {
    return {};
  }
}
