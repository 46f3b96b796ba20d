// Arguments: each node's URL and process id. Kills the leader with publishes and deliveries in flight.
import assert from "node:assert/strict";
import { args, connect, stream } from "./support.mjs";

const mq = await connect(args.filter((_, i) => i % 2 === 0), { reconnect: true });
const leader = () => new URL(mq.connection.socket.url).origin;
let killed;
await stream(mq, 4000, (i) => {
  if (i === 1000) setImmediate(() => process.kill(Number(args[args.indexOf((killed = leader())) + 1]), "SIGKILL"));
});
assert.ok(killed && killed !== leader());
mq.close();
