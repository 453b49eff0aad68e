// Logs in to the host of the database that accepts writes. No error quotes the URL, which can have a password.

import pg from "pg";
import { execute } from "./adapters.js";
import type { Config } from "./config.js";
import { describe, SetupError } from "./errors.js";
import { within } from "./tasks.js";

const URL_WAIT = 12_000;
const HOST_WAIT = 3000;
// A pooler accepts a login at once, and may then wait for a free session.
const SESSION_WAIT = 12_000;

/** Opens connections to the host of the database that accepts writes. The loops share it. */
export class Login {
  readonly #url: Config["databaseUrl"];

  constructor(url: Config["databaseUrl"]) {
    refuseNativeClient();
    if (typeof url === "string") urlsOf(url); // a malformed URL is a wrong option, and no outage
    this.#url = url;
  }

  async connect(): Promise<pg.Client> {
    return connectToPrimary(typeof this.#url === "string" ? urlsOf(this.#url) : await ask(this.#url));
  }
}

export function hangUp(client: pg.Client): void {
  void client.end();
  setTimeout(() => client.connection.stream.destroy(), 1000).unref(); // a vanished host does not acknowledge the end
}

/**
 * Calls the application's function for the database's URL, and returns a URL for each host.
 *
 * The function may ask a store of secrets, so its error and its silence are outages.
 */
async function ask(url: () => string | Promise<string>): Promise<string[]> {
  try {
    const text = await within(URL_WAIT, url(), () => {
      throw new Error(`it has not answered for ${URL_WAIT / 1000} s`);
    });
    return urlsOf(String(text));
  } catch (err) {
    throw new Error(`the function for databaseUrl has failed: ${describe(err)}`);
  }
}

/** Splits the option databaseUrl into one URL for each host, or throws a TypeError if it is malformed. */
export function urlsOf(text: string): string[] {
  return text.trim().split(/\s+/).flatMap(urlForEachHost);
}

/**
 * Splits a URL with several hosts into one URL for each, or throws a TypeError if it is malformed.
 *
 * pg takes only one host in a URL. An @ in the path is the rest of a password, which the log must not show.
 */
function urlForEachHost(url: string): string[] {
  if (!/^postgres(ql)?:\/\//.test(url)) throw malformed("with no other scheme, and without spaces");
  const parts = /^(postgres(?:ql)?:\/\/(?:[^/?#]*@)?)([^/?#@]*)((?:\/[^?#@]*)?(?:\?.*)?)$/.exec(url);
  const hosts = parts?.[2].split(",") ?? [];
  if (!parts || !hosts.every((host) => URL.canParse(`postgres://${host}`))) {
    throw malformed("with a percent-encoded password");
  }
  return hosts.map((host) => parts[1] + host + parts[3]);
}

function malformed(advice: string): TypeError {
  return new TypeError(`databaseUrl: want postgres://USER:PASSWORD@HOST/DATABASE, ${advice}`);
}

async function connectToPrimary(urls: string[]): Promise<pg.Client> {
  const failures: string[] = [];
  for (const connectionString of urls) {
    const client = new pg.Client({ connectionString, connectionTimeoutMillis: HOST_WAIT });
    client.on("error", () => {}); // it would end the program; the next query fails instead
    try {
      await client.connect();
      if (await acceptsWrites(client)) return client;
      failures.push(`${client.host}:${client.port} is read-only`);
    } catch (err) {
      failures.push(`${client.host}:${client.port}: ${describe(err)}`);
    }
    hangUp(client);
  }
  throw new Error(`cannot use PostgreSQL: ${failures.join("; ")}`);
}

async function acceptsWrites(client: pg.Client): Promise<boolean> {
  const { rows } = await within(SESSION_WAIT, execute(client, "SHOW transaction_read_only"), () => {
    throw new Error(`PostgreSQL has not answered for ${SESSION_WAIT / 1000} s`);
  });
  return rows[0].transaction_read_only === "off";
}

/** Throws a SetupError if pg uses pg-native, which can neither send several statements at once nor hang up. */
function refuseNativeClient(): void {
  // This client never connects. Without ssl, PGSSLNEGOTIATION could make its constructor throw.
  if ("native" in new pg.Client({ ssl: true })) {
    throw new SetupError("pg-native is not supported: run serve in a process without NODE_PG_FORCE_NATIVE");
  }
}
