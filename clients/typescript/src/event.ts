// An event as the inbox's tables keep it. Its times are microseconds since 1970, which a Date would round.

/** The columns that inbox_dead and inbox_held share, for toRow and for fromRow. */
export const COLUMNS = "event_id, stream, stream_sequence, subject, headers, payload";
export const SELECTED = `event_id AS id, stream, stream_sequence AS sequence, subject, headers,
  encode(payload, 'base64') AS payload`;

const TIME = /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,6})\d*)?(Z|[+-]\d\d:\d\d)$/;

export interface Event {
  id: string;
  stream: string;
  sequence: string;
  subject: string;
  headers: Record<string, string[]>;
  payload: Uint8Array;
}

export type EventRow = Record<keyof Event, string>;

export function headerOf(event: Event, name: string): string {
  return event.headers[name]?.[0] ?? "";
}

export function aggregateOf(event: Event): string {
  return headerOf(event, "Relay-Aggregate-Id");
}

export function isRepaired(event: Event): boolean {
  return headerOf(event, "Relay-Repaired") !== "";
}

export function committedAt(event: Event): bigint | undefined {
  return parseTime(headerOf(event, "Relay-Committed-At"));
}

/** Returns the event's id and aggregate, as the log shows them. */
export function labelOf(event: Event): string {
  return `event_id=${JSON.stringify(event.id)} aggregate_id=${JSON.stringify(aggregateOf(event))}`;
}

export function toRow(event: Event): unknown[] {
  const entries = Object.entries(event.headers).map(([name, values]) => [storable(name), values.map(storable)]);
  const headers = JSON.stringify(Object.fromEntries(entries));
  return [event.id, event.stream, event.sequence, storable(event.subject), headers, event.payload];
}

export function fromRow({ id, stream, sequence, subject, headers, payload }: EventRow): Event {
  return { id, stream, sequence, subject, headers: JSON.parse(headers) ?? {}, payload: Buffer.from(payload, "base64") };
}

/** Returns the text with U+FFFD in place of each character that PostgreSQL refuses. */
export function storable(text: string): string {
  return text.replaceAll("\0", "\ufffd");
}

/** Parses a time in RFC 3339 into microseconds since 1970, or returns nothing if it is malformed. */
export function parseTime(text = ""): bigint | undefined {
  const match = TIME.exec(text);
  if (!match) return undefined;
  const [, seconds, fraction = "", zone] = match;
  const date = new Date(seconds + zone);
  if (Number.isNaN(date.getTime())) return undefined;
  // A Date takes 30 February and the hour 24, and moves on to the next day.
  const hasRolledOver = !new Date(`${seconds}Z`).toISOString().startsWith(seconds);
  return hasRolledOver ? undefined : microsOf(date) + BigInt(fraction.padEnd(6, "0"));
}

export function microsOf(date: Date): bigint {
  return BigInt(date.getTime()) * 1000n;
}
