// The service's JetStream consumer.
//
// It sends JetStream's requests itself. For several subjects, the client's own method would create the consumer through
// a subject that the permissions of the production checklist refuse.

import {
  type ConsumerConfig,
  type ConsumerInfo,
  JetStreamApiCodes,
  JetStreamApiError,
  type StreamConfig,
  type StreamInfo,
} from "@nats-io/jetstream";
import { nanos } from "@nats-io/transport-node";
import type { Broker } from "./broker.js";
import type { Config } from "./config.js";
import { FETCH_WAIT } from "./deliveries.js";
import { describe, SetupError } from "./errors.js";
import type { Durable } from "./partitions.js";
import { overlap, uncovered } from "./subjects.js";

const { ConsumerNotFound, StreamNotFound } = JetStreamApiCodes;
const PENDING_FILTER = "relay.filter_pending"; // in the metadata, as in Go
const PARTITIONS = "relay.partitions"; // likewise
const WARN_EVERY = 300_000;
const MANUAL = "https://github.com/relay/relay/blob/main/docs/";

/** Creates, checks and reads one of the service's JetStream consumers. The loops share it. */
export class Consumer {
  readonly durable: Durable;
  /** Whether it has only one message in flight. */
  keepsOrder = true;
  readonly #config: Config;
  readonly #broker: Broker;
  readonly #path: string;
  readonly #title: string;
  #mustTellPartitions: boolean;
  #warned = "";
  #nextWarning = 0;

  constructor(config: Config, broker: Broker, durable: Durable) {
    this.durable = durable;
    this.#mustTellPartitions = durable.partitions > 0;
    this.#config = config;
    this.#broker = broker;
    this.#path = `${config.stream}.${durable.name}`;
    this.#title = `the JetStream consumer ${JSON.stringify(durable.name)}`;
  }

  /**
   * Creates the JetStream consumer if it is missing, checks its settings, and returns its info.
   *
   * start returns where a new consumer begins. One that exists keeps its settings, but for the number of partitions.
   */
  async ensure(start: () => Promise<string | undefined>): Promise<ConsumerInfo> {
    let info = await this.info().catch(async (err: unknown) => {
      if (hasCode(err, ConsumerNotFound)) return this.#create(await start());
      throw err;
    });
    if (pendingFilterOf(info.config).length > 0) info = await this.#completeFilter(info.config);
    const fault = faultOf(info.config, this.#config);
    if (fault) {
      throw new SetupError(`${this.#title} ${fault}; see ${MANUAL}reference/clients.md#the-jetstream-consumer`);
    }
    // Only once, so that replicas with two numbers do not keep overwriting it.
    if (this.#mustTellPartitions) info = await this.#tellPartitions(info);
    this.#mustTellPartitions = false;
    this.keepsOrder = info.config.max_ack_pending === 1;
    this.#warn(warningsOf(info.config, this.#config.stream, this.durable));
    return info;
  }

  info(): Promise<ConsumerInfo> {
    return this.#broker.request(`CONSUMER.INFO.${this.#path}`);
  }

  streamInfo(): Promise<StreamInfo> {
    return this.#broker.request(`STREAM.INFO.${this.#config.stream}`);
  }

  async hasAcks(): Promise<boolean> {
    try {
      const info = await this.info();
      return info.ack_floor.consumer_seq > 0;
    } catch (err) {
      if (hasCode(err, ConsumerNotFound, StreamNotFound)) return false;
      throw err;
    }
  }

  async #create(start: string | undefined): Promise<ConsumerInfo> {
    const stream = await this.streamInfo();
    checkSubjects(stream.config, this.durable);
    const info = await this.#put("create", settingsFor(this.durable, start));
    this.#config.log.info(`created ${this.#title}`);
    return info;
  }

  /** Moves the pending subjects from the JetStream consumer's metadata to its filter, and returns its new info. */
  #completeFilter(settings: ConsumerConfig): Promise<ConsumerInfo> {
    const metadata = { ...settings.metadata };
    delete metadata[PENDING_FILTER];
    return this.#update({ ...settings, filter_subjects: pendingFilterOf(settings), metadata });
  }

  /**
   * Writes the service's number of partitions into the consumer's metadata if it differs, and returns the info.
   *
   * `relay status` compares that number with the subject's.
   */
  async #tellPartitions(info: ConsumerInfo): Promise<ConsumerInfo> {
    if (isMarkedFor(this.durable, info.config)) return info;
    try {
      return await this.#update({ ...info.config, metadata: { ...info.config.metadata, ...metadataOf(this.durable) } });
    } catch (err) {
      // The service works without it, as for a user who may not update consumers.
      this.#warn([`keeps its metadata: ${describe(err)}`]);
      return info;
    }
  }

  /** Changes the consumer's settings, and returns its new info. */
  async #update(settings: ConsumerConfig): Promise<ConsumerInfo> {
    await this.#put("update", settings);
    return this.info(); // a server that has restarted answers an update with the former settings
  }

  #put(action: "create" | "update", settings: Partial<ConsumerConfig>): Promise<ConsumerInfo> {
    const request = { stream_name: this.#config.stream, action, config: settings };
    return this.#broker.request(`CONSUMER.CREATE.${this.#path}`, request);
  }

  /** Logs the warnings if they have changed, and otherwise every five minutes. */
  #warn(warnings: string[]): void {
    if (warnings.join() === this.#warned && performance.now() < this.#nextWarning) return;
    this.#warned = warnings.join();
    this.#nextWarning = performance.now() + WARN_EVERY;
    for (const warning of warnings) this.#config.log.warn(`${this.#title} ${warning}`);
  }
}

function hasCode(err: unknown, ...codes: number[]): boolean {
  return err instanceof JetStreamApiError && codes.includes(err.code);
}

function metadataOf({ partitions }: Durable): Record<string, string> {
  return partitions > 0 ? { [PARTITIONS]: String(partitions) } : {};
}

/** Tells whether a consumer's metadata has the service's number of partitions. */
function isMarkedFor({ partitions }: Durable, settings: ConsumerConfig): boolean {
  return settings.metadata?.[PARTITIONS] === String(partitions);
}

function settingsFor(durable: Durable, start: string | undefined): Partial<ConsumerConfig> {
  const settings: Partial<ConsumerConfig> = {
    name: durable.name,
    durable_name: durable.name,
    deliver_policy: "all",
    ack_policy: "explicit",
    ack_wait: nanos(10_000),
    max_ack_pending: 1,
    max_deliver: -1,
  };
  if (durable.partitions > 0) settings.metadata = metadataOf(durable);
  const { subjects } = durable;
  if (start) {
    settings.deliver_policy = "by_start_time";
    settings.opt_start_time = start;
  }
  if (subjects.length === 1) return { ...settings, filter_subject: subjects[0] };
  // With a start and several subjects, NATS can begin too late. So the filter follows in a second step, which any
  // replica can take.
  if (start) return { ...settings, metadata: { ...settings.metadata, [PENDING_FILTER]: subjects.join(" ") } };
  return { ...settings, filter_subjects: subjects };
}

/** Returns the subjects that a consumer's metadata has for a filter that is not set yet. */
function pendingFilterOf(settings: ConsumerConfig): string[] {
  if (settings.filter_subjects || settings.filter_subject) return [];
  return settings.metadata?.[PENDING_FILTER]?.split(" ") ?? [];
}

/**
 * Throws a SetupError if the stream cannot have a handler's subject.
 *
 * NATS accepts a filter that can match nothing, such as a topic without its prefix.
 */
function checkSubjects(stream: StreamConfig, durable: Durable): void {
  if (stream.mirror || stream.sources || stream.subject_transform) return; // its messages can have any subject
  for (const subject of durable.subjects) {
    if (!stream.subjects.some((stored) => overlap(subject, stored))) {
      throw new SetupError(`handlers: "${subject}" is not in the stream ${stream.name}, which has ${stream.subjects}`);
    }
  }
}

/** Says why the service cannot use a consumer with these settings, or returns nothing if it can. */
function faultOf(settings: ConsumerConfig, config: Config): string | undefined {
  const { max_deliver = 0, max_expires = Infinity } = settings;
  if (settings.deliver_subject || !settings.durable_name) return "is no durable pull consumer";
  if (settings.priority_groups?.length) return "is pinned or has priority_groups, as one of a service in Go does";
  if (settings.ack_policy !== "explicit") {
    return "has an ack_policy that is not explicit, so a failed event can count as done";
  }
  if (max_deliver > 0) return "has max_deliver, so JetStream silently skips an event that keeps failing";
  if (settings.headers_only) return "has headers_only, so its events lack their payloads";
  if (settings.inactive_threshold) return "has an inactive_threshold, so JetStream can forget its progress";
  if (max_expires < nanos(FETCH_WAIT)) return "has a max_expires below a second, so JetStream refuses each fetch";
  if (config.concurrency > 1 && settings.max_ack_pending !== 1) {
    return "has a max_ack_pending other than 1, so with concurrency its events would be queued out of order";
  }
  return undefined;
}

function warningsOf(settings: ConsumerConfig, stream: string, durable: Durable): string[] {
  const warnings: string[] = [];
  const filters = settings.filter_subjects ?? [settings.filter_subject || ">"];
  const lacking = uncovered(durable.subjects, filters);
  if (lacking.length > 0) {
    const flags = [...uncovered(filters, lacking), ...lacking].map((subject) => `--filter=${subject}`);
    const command = ["nats", "consumer", "edit", stream, durable.name, ...flags].map(shellWord).join(" ");
    warnings.push(
      `skips the events of ${lacking.join(", ")}, which its filter lacks; ` +
        "if that is intended, or you are removing the subject, change the handlers instead; " +
        `otherwise follow ${MANUAL}changing-subjects.md#python-and-typescript with this command: ${command}`,
    );
  }
  if (settings.max_ack_pending !== 1) warnings.push("keeps no order, because its max_ack_pending is not 1");
  if (durable.partitions > 0 && !isMarkedFor(durable, settings)) {
    warnings.push(
      `is not marked for this replica's ${durable.partitions} partitions: ` +
        "give each replica the number of relay's subject, and then restart one",
    );
  }
  return warnings;
}

function shellWord(text: string): string {
  return /^[\w.=-]+$/.test(text) ? text : `'${text.replaceAll("'", `'"'"'`)}'`;
}
