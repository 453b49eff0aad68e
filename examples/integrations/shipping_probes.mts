// A consumer beside a web server, with probes. It needs the packages of shipping_prisma.mts.
//
//     DATABASE_URL=postgres://... NATS_URL=nats://... node shipping_probes.mts

import { createServer } from "node:http";
import { serve } from "relay-inbox";
import { ship } from "./shipping_prisma.mts";

let ready = false;
createServer((request, response) => {
  response.writeHead(request.url === "/readyz" && !ready ? 503 : 200).end();
}).listen(Number(process.env.PORT ?? 8000), process.env.HOST);

const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());

serve({
  name: "shipping",
  databaseUrl: process.env.DATABASE_URL ?? "",
  natsUrl: process.env.NATS_URL ?? "",
  handlers: { "outbox.order.placed": ship },
  onReady: () => {
    ready = true;
  },
  signal: stop.signal,
}).then(
  () => process.exit(0),
  () => process.exit(1), // serve has logged the error
);
