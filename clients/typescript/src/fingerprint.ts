// Tells apart two events that have the same id. The bytes are those that Go stores.

import { aggregateOf, committedAt, type Event, headerOf, isRepaired, storable } from "./event.js";

// The offsets of two hashes, and of the commit in microseconds or 0.
const SOURCE = 0;
const CONTENT = 8;
const COMMITTED = 16;
const SIZE = 24;

const POSITION = /^([^ @]+)@([^ ]+) [0-9a-f]{1,8}\/[0-9a-f]{1,8} \d+$/i;
const UUID = /^(?=.{36}$)[0-9a-f]*(-[0-9a-f]*){4}$/i;
const SERIAL = /^[0-9]+$/;

/**
 * Packs an event's source, aggregate, payload and commit time into 24 bytes, or returns nothing if its id is a UUID or
 * it has no header Relay-Position.
 *
 * An id that is a UUID needs no fingerprint, and only a relay tells the source of a message.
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
 * Compares two fingerprints of one id, and returns a longer id if they show two events, or nothing for a duplicate.
 *
 * own is the event's fingerprint, and stored is the one that is recorded with its id.
 */
export function substituteOf(event: Event, own: Buffer, stored: Buffer): string | undefined {
  if (stored.length !== SIZE) return undefined;
  const differs = (offset: number): boolean => own.readBigInt64BE(offset) !== stored.readBigInt64BE(offset);
  const isOtherCommit = own.readBigInt64BE(COMMITTED) !== 0n && differs(COMMITTED);
  if (differs(SOURCE)) {
    // The same event can come from another slot, with the same content and commit.
    const isOtherEvent = differs(CONTENT) || (isOtherCommit && stored.readBigInt64BE(COMMITTED) !== 0n);
    return isOtherEvent ? qualifiedId(event) : undefined;
  }
  // A source repeats an id by accident only if its sequence begins again. A row that is sent again keeps its content,
  // and a repair's copy, which has no time, can be of a row that was updated.
  const isReissued = SERIAL.test(event.id) && differs(CONTENT) && isOtherCommit;
  return isReissued ? `${qualifiedId(event)} ${own.toString("hex", CONTENT, COMMITTED)}` : undefined;
}

/** Builds the id "ID from SOURCE", under which an event is recorded if another source has used its id first. */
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
