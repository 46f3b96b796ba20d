// A queue's delayed jobs. TestInteropConsole_FindsAndCancelsADelayedJob prepares them and sets the environment.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";

const { CHROMIUM, MARKUP = "", ADMIN, MORTARMQ_SCREENSHOTS } = process.env;

const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu", "--disable-quic"] });
/** @type {unknown[]} */
const problems = [];

/**
 * Opens the queue's page as a user.
 * @param {string} token
 */
async function visit(token) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  page.setDefaultTimeout(120_000);
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("dialog", (alert) => problems.push(`a script ran: ${alert.message()}`));
  await page.goto(`http://${ADMIN}/ui/#/groups/reminders/senders`);
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  const list = page.locator("section").filter({ has: page.getByRole("heading", { name: "Delayed", exact: true }) });
  const modal = page.getByRole("dialog");
  /** @param {string} name */
  const press = (name, within = list) => within.getByRole("button", { name, exact: true }).click();
  /** @param {string} text */
  const rowOf = (text) => list.getByRole("row").filter({ has: page.getByText(text, { exact: true }) });
  /** @param {string} name */
  async function look(name) {
    assert.equal(await page.locator(":is(main, dialog) :is(img, script)").count(), 0, `${name}: markup became elements`);
    const path = `${MORTARMQ_SCREENSHOTS}/delayed-${name}.png`;
    if (MORTARMQ_SCREENSHOTS) await page.screenshot({ path, fullPage: !await modal.count() });
  }
  return { page, list, modal, press, rowOf, look };
}

async function pageThroughWithoutTheGrantToCancel() {
  const { page, list, modal, press, rowOf, look } = await visit("reader");
  await list.getByText(MARKUP + "<script>", { exact: true }).waitFor();
  await page.locator(".tiles > div").filter({ hasText: "Delayed" }).getByText("299").waitFor();
  await look("list");
  await press("Next");
  await rowOf("invoice-10").waitFor();
  await press("First");
  await press("Cancel job", rowOf("invoice-0"));
  await press("Cancel the job", modal);
  await modal.getByRole("alert").getByText("grant").waitFor();
  await press("Keep it", modal);

  await page.setViewportSize({ width: 390, height: 844 });
  await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth);
  await look("phone");
}

async function findAndCancelWithThePublishGrant() {
  const { list, modal, press, rowOf } = await visit("shop");
  await list.getByLabel("Exact id or key").fill("customer-250");
  await press("Find");
  await press("Cancel job", rowOf("invoice-250"));
  await press("Cancel the job", modal);
  await list.getByText("Nothing matches").waitFor();
}

async function cancelWithTheAdminGrant() {
  const { modal, press, rowOf, look } = await visit("operator");
  await press("Cancel job", rowOf(MARKUP + "<script>"));
  await modal.getByText(MARKUP).waitFor();
  await look("cancel");
  await press("Cancel the job", modal);
  await rowOf("invoice-10").waitFor(); // the next job has moved up
}

try {
  await pageThroughWithoutTheGrantToCancel();
  await findAndCancelWithThePublishGrant();
  await cancelWithTheAdminGrant();
  assert.deepEqual(problems, []);
} finally {
  await browser.close();
}
