// The replica's connection to NATS. No error quotes the URL, which can have a password.

import { unescape as decode } from "node:querystring";
import { setTimeout as sleep } from "node:timers/promises";
import { type ApiError, JetStreamApiError } from "@nats-io/jetstream";
import {
  connect,
  InvalidArgumentError,
  type NatsConnection,
  type NodeConnectionOptions,
  RequestError,
} from "@nats-io/transport-node";
import { type Config, defined } from "./config.js";
import { describe } from "./errors.js";

/** A replica's connection to NATS. The loops share it. */
export class Broker {
  readonly client: NatsConnection;

  private constructor(client: NatsConnection) {
    this.client = client;
  }

  /**
   * Connects to NATS, and waits until a server answers.
   *
   * It returns nothing if the service is stopped first. The client then reconnects by itself.
   */
  static async connect(config: Config): Promise<Broker | undefined> {
    const options = { name: config.name, ...optionsOf(config.natsUrl), ...defined(config.natsOptions ?? {}) };
    while (!config.signal.aborted) {
      try {
        const nc = await connect(options);
        restoreServers(nc, [options.servers ?? []].flat());
        void logErrors(nc, config); // until the connection is closed
        return new Broker(nc);
      } catch (err) {
        if (err instanceof InvalidArgumentError) throw new TypeError(`natsOptions: ${err.message}`);
        config.log.warn(`cannot connect to NATS, waiting: ${describe(err)}`);
        await sleep(1000);
      }
    }
    return undefined;
  }

  /** Sends a request to JetStream's API, and returns its answer or throws its error. */
  async request<T>(api: string, body?: object): Promise<T> {
    const payload = body ? JSON.stringify(body) : "";
    const reply = await this.client.request(`$JS.API.${api}`, payload, { timeout: 5000 }).catch((cause: unknown) => {
      if (cause instanceof RequestError && cause.isNoResponders()) {
        throw new Error(`no server takes ${api}: JetStream is not enabled, or not available yet`);
      }
      throw new Error(`NATS does not answer ${api}`, { cause });
    });
    const answer = reply.json<T & { error?: ApiError }>();
    if (answer.error) {
      throw new JetStreamApiError({ ...answer.error, description: `${api}: ${answer.error.description}` });
    }
    return answer;
  }

  /** Throws if NATS has closed the connection for good. */
  async checkOpen(): Promise<void> {
    if (this.client.isClosed()) {
      throw new Error("NATS has closed the connection", { cause: await this.client.closed() });
    }
  }

  /** Closes the connection to NATS. It first sends the last ack, unless the server is away. */
  async close(): Promise<void> {
    await Promise.race([this.client.flush().catch(() => {}), sleep(2000, undefined, { ref: false })]);
    await this.client.close();
    // The client leaves the socket of a reconnection to a silent server open, which keeps the process alive.
    // If these private names change, this does nothing. It also cannot reach the sockets of a first connection to a
    // silent server, so the application must end its process when serve has returned.
    const { protocol } = this.client as { protocol?: { transport?: { discard?: () => void } } };
    protocol?.transport?.discard?.();
  }
}

/**
 * Turns a list of NATS URLs into the client's options, or throws a TypeError if one is malformed.
 *
 * The client itself ignores the scheme and the login of a URL.
 */
export function optionsOf(urls: string): NodeConnectionOptions {
  const servers: string[] = [];
  // By default the client needs six minutes to notice a silent server, and stops reconnecting after ten attempts.
  const options: NodeConnectionOptions = { servers, pingInterval: 3000, timeout: 2000, maxReconnectAttempts: -1 };
  for (const text of urls.split(",")) {
    const url = URL.parse(text.includes("://") ? text : `nats://${text.trim()}`);
    const hasAddress = url?.host && !(url.pathname + url.search + url.hash).includes("@");
    if (!hasAddress) {
      throw new TypeError("natsUrl: want nats://HOST:PORT, or several with commas; percent-encode a password");
    }
    if (!["nats:", "tls:"].includes(url.protocol)) {
      throw new TypeError("natsUrl: want nats:// or tls://, and no other scheme");
    }
    servers.push(url.host);
    if (url.protocol === "tls:") options.tls = {};
    if (url.password) {
      options.user = decode(url.username);
      options.pass = decode(url.password);
    } else if (url.username) {
      options.token = decode(url.username);
    }
  }
  return options;
}

/**
 * Puts the configured servers back on the client's list for reconnections.
 *
 * The client forgets each server that was down at its first connection, which may later be the only one.
 */
function restoreServers(nc: NatsConnection, servers: string[]): void {
  const known = nc.getServers().map((server) => server.src);
  const forgotten = servers.filter((server) => !known.includes(server));
  if (forgotten.length > 0) nc.setServers([...known, ...forgotten]);
}

/** Logs the connection's errors and losses until it is closed. A refused ack or fetch shows nowhere else. */
async function logErrors(nc: NatsConnection, config: Config): Promise<void> {
  for await (const status of nc.status()) {
    if (status.type === "error") config.log.warn(`NATS: ${describe(status.error)}`);
    if (status.type === "disconnect") config.log.warn("NATS: the connection is lost, reconnecting");
  }
}
