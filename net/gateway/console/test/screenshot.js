// Takes the manual's picture of the overview. TestSoakConsoleScreenshot prepares the broker and sets the environment.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";

const { CHROMIUM, ADMIN, PICTURE } = process.env;
/** How long the charts gather samples. */
const historyMs = 60_000;

const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu", "--disable-quic"] });
try {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  page.setDefaultTimeout(120_000);
  await page.goto(`http://${ADMIN}/ui/`);
  await page.waitForTimeout(historyMs);
  await page.getByText("a key is stuck").first().waitFor();
  const charts = await page.locator("section").filter({ hasText: "Messages per second" }).boundingBox();
  assert.ok(charts, "the charts are missing");
  await page.setViewportSize({ width: 1280, height: Math.ceil(charts.y + charts.height) + 14 });
  await page.screenshot({ path: PICTURE });
} finally {
  await browser.close();
}
