import assert from "node:assert/strict";
import { test } from "node:test";
import { Savepoints, SENDER, type Statement } from "../src/savepoints.js";
import { eachCase } from "./cases.js";

type Attempt = { statements: string[]; fault: string | null };

const SENDERS: Record<string, object | undefined> = { handler: undefined, orm: {}, other: {} };
const SERIALIZABLE = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE";

eachCase<Attempt>("savepoints.json", "attempts", ({ statements, fault }) => {
  const savepoints = new Savepoints();
  for (const statement of statements) {
    const [name, text] = statement.split(": ");
    savepoints.noteSuccess({ text, [SENDER]: SENDERS[name] });
  }
  if (fault === null) assert.equal(savepoints.fault, undefined);
  else assert.match(String(savepoints.fault), new RegExp(fault));
});

test("a prepared statement that has only a name counts as a write", () => {
  const savepoints = new Savepoints();
  savepoints.noteSuccess({ text: "SAVEPOINT a", [SENDER]: SENDERS.orm });
  savepoints.noteSuccess({ name: "insert" } as Statement);
  savepoints.noteSuccess({ text: "ROLLBACK TO a; RELEASE a", [SENDER]: SENDERS.orm });
  assert.match(String(savepoints.fault), /a rollback has also undone/);
});

test("an ORM's refused isolation level fails the attempt", () => {
  const savepoints = new Savepoints();
  savepoints.noteFailure({ text: SERIALIZABLE, [SENDER]: SENDERS.orm });
  assert.match(String(savepoints.fault), /another isolation level/);
});

test("any other failure is left to the status of the transaction", () => {
  const savepoints = new Savepoints();
  savepoints.noteFailure({ text: "INSERT", [SENDER]: SENDERS.orm });
  savepoints.noteFailure({ text: SERIALIZABLE });
  assert.equal(savepoints.fault, undefined);
});
