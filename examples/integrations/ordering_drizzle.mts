// Writes an event in a transaction of Drizzle. Call emit inside db.transaction, beside the change of your data.

import { sql } from "drizzle-orm";
import type { NodePgDatabase } from "drizzle-orm/node-postgres";

// The payload travels as text, because a driver would send an array as an array of PostgreSQL.
export async function emit(tx: Pick<NodePgDatabase, "execute">, topic: string, aggregate: string, payload: unknown) {
  await tx.execute(sql`INSERT INTO outbox (topic, aggregate_id, payload)
    VALUES (${topic}, ${aggregate}, ${JSON.stringify(payload)}::text::jsonb)`);
}
