// Arguments: the WebSocket URL and the admin port's URL.
import assert from "node:assert/strict";
import { hostname } from "node:os";
import { args, connect } from "./support.mjs";

const clients = [];
for (const options of [{}, { name: "größe", reconnect: false }, { name: "" }]) {
  clients.push(await connect([args[0]], options)); // with an array it awaits a response, which follows the name
}
const { connections } = await (await fetch(`${args[1]}/api/v1/connections`, { headers: { connection: "close" } })).json();
assert.deepEqual(
  connections.filter((c) => c.transport === "ws").map((c) => c.client),
  [`names.mjs@${hostname()}`, "größe", ""],
);
await assert.rejects(connect(args[0], { name: "é".repeat(65) }), RangeError);
for (const mq of clients) mq.close();
