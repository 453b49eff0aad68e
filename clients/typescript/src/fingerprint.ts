// Tells apart two events to which different sources have given one id. The bytes are those that Go stores.

import { aggregateOf, committedAt, type Event, headerOf, isRepaired, storable } from "./event.js";

// The offsets of two hashes, and of the commit in microseconds or 0.
const SOURCE = 0;
const CONTENT = 8;
const COMMITTED = 16;
const SIZE = 24;

const POSITION = /^([^ @]+)@([^ ]+) [0-9a-f]{1,8}\/[0-9a-f]{1,8} \d+$/i;
const UUID = /^(?=.{36}$)[0-9a-f]*(-[0-9a-f]*){4}$/i;

/**
 * Returns the bytes that identify an event's source, content and commit, or nothing if it gets no fingerprint.
 *
 * An id that is a UUID needs none, and only a relay tells the source of a message.
 */
export function fingerprintOf(event: Event): Buffer | undefined {
  if (!headerOf(event, "Relay-Position") || UUID.test(event.id)) return undefined;
  const committed = isRepaired(event) ? undefined : committedAt(event); // a repair may only estimate it
  const fingerprint = Buffer.alloc(SIZE);
  fingerprint.writeBigUInt64BE(hash(Buffer.from(sourceOf(event))), SOURCE);
  fingerprint.writeBigUInt64BE(hash(Buffer.from(storable(aggregateOf(event))), event.payload), CONTENT);
  fingerprint.writeBigInt64BE(committed ?? 0n, COMMITTED);
  return fingerprint;
}

/**
 * Tells whether two fingerprints under one id belong to different events.
 *
 * A source's own ids are unique. The same event can come from another slot, with the same content and commit.
 */
export function collide(own: Buffer, stored: Buffer): boolean {
  if (stored.length !== SIZE) return false;
  const differs = (offset: number): boolean => own.readBigInt64BE(offset) !== stored.readBigInt64BE(offset);
  const areTimed = own.readBigInt64BE(COMMITTED) !== 0n && stored.readBigInt64BE(COMMITTED) !== 0n;
  const isOtherCommit = areTimed && differs(COMMITTED);
  return differs(SOURCE) && (differs(CONTENT) || isOtherCommit);
}

/** Returns the id under which an event is recorded if another source has used its id first. */
export function qualifiedId(event: Event): string {
  return `${event.id} from ${sourceOf(event)}`;
}

/**
 * Returns the source of an event as SLOT@SYSTEM, from its header Relay-Position.
 *
 * All malformed positions count as one source.
 */
function sourceOf(event: Event): string {
  const [, slot = "", system = ""] = POSITION.exec(storable(headerOf(event, "Relay-Position"))) ?? [];
  return `${slot.replace(/_repair$/, "")}@${system}`;
}

/**
 * Returns the 64-bit FNV-1a hash of the parts, each followed by a NUL.
 *
 * V8 turns an indexed loop with asUintN into machine arithmetic.
 */
function hash(...parts: Uint8Array[]): bigint {
  const bytes = Buffer.concat(parts.flatMap((part) => [part, Uint8Array.of(0)]));
  let value = 0xcbf29ce484222325n;
  for (let i = 0; i < bytes.length; i++) {
    value = BigInt.asUintN(64, (value ^ BigInt(bytes[i])) * 0x100000001b3n);
  }
  return value;
}
