// An idempotent consumer of relay's events: serve gives each event one effect in the service's database.

export type { Service } from "./config.js";
export { PermanentError, SetupError } from "./errors.js";
export type { Handler, Message, Transaction } from "./message.js";
export { poolOn } from "./pool.js";
export { serve } from "./serve.js";
