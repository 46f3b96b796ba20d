// A worker whose tokens come from the test's issuer. Arguments: the client module, then the nodes' URLs.
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const [module, ...urls] = process.argv.slice(2);
const { connect } = await import(module);

/** @returns {Promise<string>} */
async function token() {
  const response = await fetch(`${process.env.ISSUER}/token`, { headers: { Authorization: `Basic ${btoa("shop:")}` } });
  if (!response.ok) throw new Error(`the issuer responded with ${response.status}`);
  return (await response.json()).access_token;
}

const mq = await connect(urls, { token, reconnect: false });
await mq.subscribe("javascript", "workers", async (message) => {
  console.log(`got ${new TextDecoder().decode(message.value)} ${message.attempt}`);
  while (!existsSync(process.env.RELEASE)) await sleep(100);
});
throw await mq.closed;
