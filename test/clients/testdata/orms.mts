// Handlers that write through the ORM which the variable ORM names. Each event says what its handler does, as in orms.py.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { PrismaPg } from "@prisma/adapter-pg";
import { eq } from "drizzle-orm";
import { drizzle, type NodePgDatabase } from "drizzle-orm/node-postgres";
import { pgTable, text } from "drizzle-orm/pg-core";
import type { Knex } from "knex";
import { Kysely, PostgresDialect } from "kysely";
import pg from "pg";
import { type Handler, poolOn, serve, type Transaction } from "relay-inbox";
import type { EntityManager } from "typeorm";
import { PrismaClient } from "./orms-client/client.mts";

const { env } = process;

type Level = "read committed" | "serializable";

/** The effects of one event. PostgreSQL refuses to write "refused". */
interface Effects {
  write(seen: string): Promise<unknown>;
  read(): Promise<unknown[]>;
  transaction(work: (inner: Effects) => Promise<unknown>, level?: Level): Promise<unknown>;
}

function inPrisma(db: PrismaClient, id: string): Effects {
  const levels = { "read committed": "ReadCommitted", serializable: "Serializable" } as const;
  return {
    write: async (seen) => await db.effect.create({ data: { id, seen } }),
    read: () => db.effect.findMany({ where: { id } }),
    transaction: (work, level) =>
      db.$transaction((inner) => work(inPrisma(inner as PrismaClient, id)), { isolationLevel: level && levels[level] }),
  };
}

function inDrizzle(db: NodePgDatabase, id: string): Effects {
  const effects = pgTable("effects", { id: text(), seen: text() });
  return {
    write: async (seen) => await db.insert(effects).values({ id, seen }),
    read: () => db.select().from(effects).where(eq(effects.id, id)),
    transaction: (work, level) => db.transaction((inner) => work(inDrizzle(inner, id)), level && { isolationLevel: level }),
  };
}

function inKysely(db: Kysely<{ effects: { id: string; seen: string } }>, id: string): Effects {
  return {
    write: (seen) => db.insertInto("effects").values({ id, seen }).execute(),
    read: () => db.selectFrom("effects").selectAll().where("id", "=", id).execute(),
    transaction: (work, level) => {
      const builder = level ? db.transaction().setIsolationLevel(level) : db.transaction();
      return builder.execute((inner) => work(inKysely(inner, id)));
    },
  };
}

function inKnex(db: Knex, id: string): Effects {
  return {
    write: async (seen) => await db("effects").insert({ id, seen }),
    read: async () => await db("effects").where({ id }),
    transaction: (work, level) => db.transaction((inner) => work(inKnex(inner, id)), { isolationLevel: level }),
  };
}

function inTypeORM(db: EntityManager, id: string): Effects {
  const levels = { "read committed": "READ COMMITTED", serializable: "SERIALIZABLE" } as const;
  return {
    write: (seen) => db.insert("effects", { id, seen }),
    read: () => db.findBy("effects", { id }),
    transaction: (work, level) => {
      const run = (inner: EntityManager): Promise<unknown> => work(inTypeORM(inner, id));
      return level ? db.transaction(levels[level], run) : db.transaction(run);
    },
  };
}

// Knex and TypeORM are loaded only when they are used, because the bundle leaves them out.
async function knexOn(tx: Transaction): Promise<Knex> {
  const { default: knex } = await import("knex");
  return knex({ client: "pg", connectionPool: poolOn(tx) });
}

async function typeORMOn(tx: Transaction): Promise<EntityManager> {
  const { DataSource, EntitySchema } = await import("typeorm");
  const columns = { id: { type: "text", primary: true }, seen: { type: "text" } } as const;
  const entities = [new EntitySchema({ name: "effects", columns })];
  const driver = { Pool: poolOn.bind(null, tx) };
  const db = await new DataSource({ type: "postgres", driver, entities, installExtensions: false }).initialize();
  return db.manager;
}

const ignore = (): void => {};

async function writeAndFail(db: Effects, meanwhile: () => Promise<unknown>): Promise<void> {
  await db.transaction(async (inner) => {
    await inner.write("undone");
    await meanwhile();
    await inner.write("refused");
  });
}

/** Prisma does this if a transaction's timeout interrupts a nested write. */
async function writeAfterRollback(client: pg.PoolClient, id: string): Promise<void> {
  const write = (): Promise<unknown> => client.query("INSERT INTO effects (id, seen) VALUES ($1, 'undone')", [id]);
  await client.query("BEGIN");
  await Promise.allSettled([client.query("ROLLBACK"), write()]);
  client.release();
  void write(); // its rejection must not end the process
}

async function writeAfterCommit(client: pg.PoolClient, id: string): Promise<void> {
  await client.query("BEGIN");
  await client.query("COMMIT");
  client.release();
  await client.query("INSERT INTO effects (id, seen) VALUES ($1, 'kept')", [id]);
}

let token: Promise<void> | undefined;

/** Lets the concurrent handlers go on in one tick, as a cached login does. */
function sharedToken(): Promise<void> {
  token ??= sleep(50).then(() => {
    token = undefined;
  });
  return token;
}

async function play(db: Effects, tx: Transaction, id: string): Promise<unknown> {
  const commit = (level?: Level): Promise<unknown> => db.transaction((inner) => inner.write("kept"), level);
  switch (id) {
    case "commits":
      return commit();
    case "commits and fails":
      await commit();
      return await db.write("refused");
    case "commits after a rollback":
      await writeAndFail(db, () => sleep(0)).catch(ignore);
      return commit();
    case "commits beside a rollback":
      return Promise.all([writeAndFail(db, () => sleep(50)).catch(ignore), commit()]);
    case "commits beside an uncaught failure":
      return Promise.all([writeAndFail(db, () => sleep(50)), commit()]);
    case "commits in a savepoint that rolls back":
      await tx.query("SAVEPOINT own");
      await commit();
      return tx.query("ROLLBACK TO own");
    case "writes beside a rollback":
      return writeAndFail(db, () => db.write("kept")).catch(ignore);
    case "uses tx beside a rollback":
      return writeAndFail(db, () => tx.query("INSERT INTO effects (id, seen) VALUES ($1, 'kept')", [id])).catch(ignore);
    case "catches an error in a transaction":
      return db.transaction((inner) => inner.write("refused").catch(ignore));
    case "leaves a transaction open":
      return new Promise((written) => {
        void db.transaction((inner) =>
          inner
            .write("half")
            .then(written)
            .then(() => new Promise(ignore)),
        );
      });
    case "asks for another level":
      return commit("serializable").catch(ignore);
    case "asks for the same level":
      return commit("read committed");
    case "writes on after its rollback":
      await writeAfterRollback(await poolOn(tx).connect(), id);
      return commit();
    case "writes on after its commit":
      return writeAfterCommit(await poolOn(tx).connect(), id);
    case "uses the outer client":
      return db.transaction(() => db.write("kept"));
    case "begins on the outer client":
      return db.transaction(() => commit());
    default:
      await commit();
      await tx.query("SELECT pg_advisory_xact_lock_shared(1)");
      await sharedToken();
      assert.equal((await db.read()).length, 1);
  }
}

const handle: Handler = async (tx, { id }) => {
  const pool = poolOn(tx);
  assert.equal(pool instanceof pg.Pool, !env.SECOND_PG);
  if (env.ORM === "Drizzle") return play(inDrizzle(drizzle({ client: pool }), id), tx, id);
  if (env.ORM === "Kysely") return play(inKysely(new Kysely({ dialect: new PostgresDialect({ pool }) }), id), tx, id);
  if (env.ORM === "Knex") return play(inKnex(await knexOn(tx), id), tx, id);
  if (env.ORM === "TypeORM") return play(inTypeORM(await typeORMOn(tx), id), tx, id);
  const prisma = new PrismaClient({ adapter: new PrismaPg(pool), transactionOptions: { maxWait: 60_000, timeout: 60_000 } });
  try {
    return await play(inPrisma(prisma, id), tx, id);
  } finally {
    prisma.$disconnect().catch(console.error);
  }
};

void serve({
  name: "shipping",
  databaseUrl: env.DATABASE_URL ?? "",
  natsUrl: env.NATS_URL ?? "",
  handlers: { "outbox.order.placed": handle },
  attempts: 1,
  ...JSON.parse(env.OPTIONS ?? "{}"),
});
