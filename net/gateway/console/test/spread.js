// The console on a spread topic. TestSoakConsoleOnASpreadTopic starts the replica groups and sets the environment.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";

const { CHROMIUM, TOKEN, ADMIN, OTHER_PID, MORTARMQ_SCREENSHOTS } = process.env;

const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu", "--disable-quic"] });
const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
page.setDefaultTimeout(120_000);
const problems = [];
page.on("pageerror", (error) => problems.push(error.stack));

const main = page.getByRole("main");
const open = (route) => page.goto(`http://${ADMIN}/ui/#${route}`);
const rowOf = (text) => main.getByRole("row").filter({ hasText: text }).first();

try {
  await open("/topics");
  await page.getByLabel("Token").fill(TOKEN);
  await page.keyboard.press("Enter");
  await rowOf("spread").waitFor();

  await open("/dead-letters/billing");
  await rowOf("g1").getByRole("button", { name: "Redrive" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Redrive" }).click();
  await rowOf("g1").getByText("redriven").waitFor();
  await rowOf("g0").getByText("open").waitFor();

  for (const route of ["/groups/orders/billing", "/topics/orders"]) {
    await open(route);
    await rowOf("g1").waitFor();
  }
  process.kill(Number(OTHER_PID), "SIGKILL");
  await main.getByText("Replica group g1 is unreachable").waitFor();
  if (MORTARMQ_SCREENSHOTS) await page.screenshot({ path: `${MORTARMQ_SCREENSHOTS}/spread.png` });
  assert.deepEqual(problems, []);
} finally {
  await browser.close();
}
