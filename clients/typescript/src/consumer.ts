// The service's JetStream consumer.
//
// It sends JetStream's requests itself. For several subjects, the client's own method would create the consumer through
// a subject that the permissions of the production checklist refuse.

import {
  type ApiError,
  type ConsumerConfig,
  type ConsumerInfo,
  JetStreamApiCodes,
  JetStreamApiError,
  type JetStreamClient,
  type JsMsg,
  jetstream,
  type StreamConfig,
  type StreamInfo,
} from "@nats-io/jetstream";
import { type NatsConnection, nanos } from "@nats-io/transport-node";
import type { Config } from "./config.js";
import { SetupError } from "./errors.js";
import { overlap, uncovered } from "./subjects.js";

const FETCH_WAIT = 1000;
const WARN_EVERY = 300_000;
const MANUAL = "https://github.com/relay/relay/blob/main/docs/";

/** One task owns it. */
export class Consumer {
  readonly #config: Config;
  readonly #nc: NatsConnection;
  readonly #js: JetStreamClient;
  readonly #path: string;
  readonly #title: string;
  #warned = "";
  #nextWarning = 0;

  constructor(config: Config, nc: NatsConnection) {
    this.#config = config;
    this.#nc = nc;
    this.#js = jetstream(nc);
    this.#path = `${config.stream}.${config.name}`;
    this.#title = `the JetStream consumer ${JSON.stringify(config.name)}`;
  }

  /** Creates the consumer if it is missing, and judges it. One that exists keeps its settings. */
  async ensure(): Promise<ConsumerInfo> {
    const info = await this.info().catch((err: unknown) => {
      if (err instanceof JetStreamApiError && err.code === JetStreamApiCodes.ConsumerNotFound) return this.#create();
      throw err;
    });
    const fault = faultOf(info.config);
    if (fault)
      throw new SetupError(`${this.#title} ${fault}; see ${MANUAL}reference/clients.md#the-jetstream-consumer`);
    this.#warn(warningsOf(info.config, this.#config));
    return info;
  }

  info(): Promise<ConsumerInfo> {
    return this.#request(`CONSUMER.INFO.${this.#path}`);
  }

  streamInfo(): Promise<StreamInfo> {
    return this.#request(`STREAM.INFO.${this.#config.stream}`);
  }

  /** Waits about a second for a message. */
  async fetch(info: ConsumerInfo): Promise<JsMsg | undefined> {
    const source = this.#js.consumers.getConsumerFromInfo(info);
    const batch = await source.fetch({ max_messages: 1, expires: FETCH_WAIT });
    const timer = setTimeout(() => batch.stop(), 2 * FETCH_WAIT); // without a server, the client would wait for ever
    try {
      for await (const delivery of batch) return delivery;
      return undefined;
    } finally {
      clearTimeout(timer);
    }
  }

  async #create(): Promise<ConsumerInfo> {
    const stream = await this.streamInfo();
    checkSubjects(stream.config, this.#config);
    const request = { stream_name: this.#config.stream, action: "create", config: settingsFor(this.#config) };
    const info = await this.#request<ConsumerInfo>(`CONSUMER.CREATE.${this.#path}`, JSON.stringify(request));
    this.#config.log.info(`created ${this.#title}`);
    return info;
  }

  async #request<T>(api: string, body = ""): Promise<T> {
    const reply = await this.#nc.request(`$JS.API.${api}`, body, { timeout: 5000 }).catch((cause: unknown) => {
      throw new Error(`NATS does not answer ${api}`, { cause });
    });
    const answer = reply.json<T & { error?: ApiError }>();
    if (answer.error)
      throw new JetStreamApiError({ ...answer.error, description: `${api}: ${answer.error.description}` });
    return answer;
  }

  #warn(warnings: string[]): void {
    if (warnings.join() === this.#warned && performance.now() < this.#nextWarning) return;
    this.#warned = warnings.join();
    this.#nextWarning = performance.now() + WARN_EVERY;
    for (const warning of warnings) this.#config.log.warn(`${this.#title} ${warning}`);
  }
}

function settingsFor(config: Config): Partial<ConsumerConfig> {
  const settings: Partial<ConsumerConfig> = {
    name: config.name,
    durable_name: config.name,
    deliver_policy: "all",
    ack_policy: "explicit",
    ack_wait: nanos(10_000),
    max_ack_pending: 1,
    max_deliver: -1,
  };
  const subjects = Object.keys(config.handlers).sort();
  // With several subjects and a start time, NATS could skip later messages, too.
  if (subjects.length > 1) return { ...settings, filter_subjects: subjects };
  if (config.startTime) {
    settings.deliver_policy = "by_start_time";
    settings.opt_start_time = config.startTime.toISOString();
  }
  return { ...settings, filter_subject: subjects[0] };
}

/** NATS accepts a filter that can match nothing, such as a topic without its prefix. */
function checkSubjects(stream: StreamConfig, config: Config): void {
  if (stream.mirror || stream.sources || stream.subject_transform) return; // its messages can have any subject
  for (const subject of Object.keys(config.handlers)) {
    if (!stream.subjects.some((stored) => overlap(subject, stored))) {
      throw new SetupError(
        `handlers: "${subject}" is not in the stream ${config.stream}, which has ${stream.subjects}`,
      );
    }
  }
}

function faultOf(settings: ConsumerConfig): string | undefined {
  const { max_deliver = 0, max_expires = Infinity } = settings;
  if (settings.deliver_subject || !settings.durable_name) return "is no durable pull consumer";
  if (settings.priority_groups?.length) return "is pinned or has priority_groups, as one of a service in Go does";
  if (settings.ack_policy !== "explicit")
    return "has an ack_policy that is not explicit, so a failed event can count as done";
  if (max_deliver > 0) return "has max_deliver, so JetStream silently skips an event that keeps failing";
  if (settings.headers_only) return "has headers_only, so its events lack their payloads";
  if (settings.inactive_threshold) return "has an inactive_threshold, so JetStream can forget its progress";
  if (max_expires < nanos(FETCH_WAIT)) return "has a max_expires below a second, so JetStream refuses each fetch";
  return undefined;
}

function warningsOf(settings: ConsumerConfig, config: Config): string[] {
  const warnings: string[] = [];
  const filters = settings.filter_subjects ?? [settings.filter_subject || ">"];
  const lacking = uncovered(Object.keys(config.handlers), filters);
  if (lacking.length > 0) {
    const flags = [...uncovered(filters, lacking), ...lacking].map((subject) => `--filter=${subject}`);
    const command = ["nats", "consumer", "edit", config.stream, config.name, ...flags].map(shellWord).join(" ");
    warnings.push(
      `skips the events of ${lacking.join(", ")}, which its filter lacks; ` +
        `follow ${MANUAL}any-language.md#add-a-subject with this command: ${command}`,
    );
  }
  if (settings.max_ack_pending !== 1) warnings.push("keeps no order, because its max_ack_pending is not 1");
  return warnings;
}

function shellWord(text: string): string {
  return /^[\w.=-]+$/.test(text) ? text : `'${text.replaceAll("'", `'"'"'`)}'`;
}
