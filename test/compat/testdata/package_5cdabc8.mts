// What relay-inbox 0.16.0 has added: the token {partition:N}, and the JetStream consumers that it stands for.

import assert from "node:assert/strict";
// No export shows the consumers. This path is not part of the record, and may follow the package's files.
import { durablesOf } from "./node_modules/relay-inbox/dist/partitions.js";

const durables = durablesOf("shipping", ["outbox.{partition:2}.order.placed"]);
assert.deepEqual(
  durables.map(({ name, subjects }) => [name, subjects]),
  [
    ["shipping-0", ["outbox.0.order.placed"]],
    ["shipping-1", ["outbox.1.order.placed"]],
  ],
);
assert.equal(durablesOf("shipping", ["outbox.{partition:1024}.>"]).length, 1024);
