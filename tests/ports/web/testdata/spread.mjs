// Argument: URL of a broker with a spread topic "spread".
import assert from "node:assert/strict";
import { args, connect, faultyNetwork } from "./support.mjs";

const refused = { code: 0x80, message: /spread over replica groups/ };
for (const reconnect of [false, true]) {
  const mq = await connect(args[0], { WebSocket: faultyNetwork().WebSocket, reconnect });
  await assert.rejects(mq.publish("spread", "value"), refused);
  await assert.rejects(mq.subscribe("spread", "workers", () => {}), refused);
  await assert.rejects(mq.create("spread", 2), refused);
  await mq.create("plain", 1);
  await mq.publish("plain", "value");
  mq.close();
}
