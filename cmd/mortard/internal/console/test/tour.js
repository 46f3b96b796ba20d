// An operator's tour of a follower's console. TestInteropConsole starts the cluster and its traffic, and sets the environment.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";

const { CHROMIUM, MARKUP, TOKEN, LEADER_ID, LEADER_PID, FOLLOWER, MORTARMQ_SCREENSHOTS } = process.env;

const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu", "--disable-quic"] });
const desktop = { width: 1280, height: 800 };
const phone = { width: 390, height: 844 };
const page = await browser.newPage({ viewport: desktop });
page.setDefaultTimeout(60_000);

const problems = [];
page.on("pageerror", (error) => problems.push(`script error: ${error.stack}`));
page.on("dialog", (dialog) => problems.push("markup was executed") && dialog.dismiss());
page.on("console", (message) => /Content Security Policy|Trusted/.test(message.text()) && problems.push(message.text()));
page.on("request", (request) => new URL(request.url()).host === FOLLOWER || problems.push(`outside request: ${request.url()}`));

const main = page.getByRole("main");
const modal = page.getByRole("dialog");
const see = (text, within = main) => within.getByText(text).first().waitFor();
const follow = (name, within = main) => within.getByRole("link", { name, exact: true }).first().click();
const press = (name, within = main) => within.getByRole("button", { name, exact: true }).first().click();
const open = (name) => follow(name, page.getByRole("navigation"));
const rowOf = (text) => main.getByRole("row").filter({ hasText: text }).first();

const firstRow = () => main.getByRole("row").nth(1);

/** Checks the current page at both widths. */
async function look(name) {
  await main.getByText("Loading…").first().waitFor({ state: "hidden" });
  assert.equal(await page.locator(":is(main, dialog) :is(img, script)").count(), 0, `${name}: markup became elements`);
  for (const [suffix, viewport] of [["-phone", phone], ["", desktop]]) {
    await page.setViewportSize(viewport);
    const width = await page.evaluate(async () => {
      for (let i = 0; i < 3; i++) await new Promise(requestAnimationFrame); // the charts resize
      return document.documentElement.scrollWidth;
    });
    if (width > viewport.width) problems.push(`${name}${suffix}: the page is ${width} pixels wide`);
    if (MORTARMQ_SCREENSHOTS) await page.screenshot({ path: `${MORTARMQ_SCREENSHOTS}/${name}${suffix}.png`, fullPage: viewport === phone && !await modal.count() });
  }
}

async function searchFor(text) {
  await main.getByRole("searchbox", { name: "Search" }).fill(text);
  await page.keyboard.press("Enter");
}

async function signIn(token) {
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
}

async function findKey(topic, key) {
  await open("Find");
  await main.getByRole("heading", { name: "Find" }).waitFor();
  await main.getByLabel("Topic").fill(topic);
  await page.keyboard.press("Tab");
  await page.keyboard.press("Tab");
  await page.keyboard.type(key);
  await page.keyboard.press("Enter");
  await rowOf(key).waitFor();
}

async function limitTheLargestTopic() {
  await open("Topics");
  await main.getByLabel("Order").selectOption("disk_bytes");
  await firstRow().getByRole("link", { name: "orders" }).waitFor();
  await look("topics");
  await follow("orders");
  await press("Settings");
  await modal.getByLabel("Retention time").fill("3");
  await press("Save", modal);
  await see("Retention time: use a time with a unit", modal);
  await modal.getByLabel("Retention time").fill("3d");
  await see("Messages older than 3d will be deleted", modal);
  assert.ok(await modal.getByRole("button", { name: "Save" }).isDisabled());
  await modal.getByLabel("I understand").check();
  await look("topic-settings");
  await press("Save", modal);
  await main.getByText("3 d", { exact: true }).waitFor();
  await rowOf("billing").waitFor();
  await look("topic");
}

async function tailTheTopic() {
  await press("Messages");
  await see("50 messages");
  await press("Load older");
  await see("100 messages");
  await look("messages");
  await press("Live tail");
  await main.getByText("live", { exact: true }).waitFor();
  const newest = await firstRow().getByRole("link").innerText();
  await firstRow().getByRole("link", { name: newest, exact: true }).waitFor({ state: "detached" });
  await look("tail");
  await press("Stop tail");
}

async function rescueAnOrder() {
  await searchFor("FRAGILE");
  await see(/Searched (all )?[\d,]+ messages/);
  while (!await main.getByText("Searched all").count()) {
    const reach = await main.getByText("Searched").innerText();
    await press("Search further");
    await main.getByText(reach).waitFor({ state: "detached" });
  }
  assert.equal(await main.locator("mark").innerText(), "fragile");
  await look("search");
  await rowOf("order-1042").getByRole("button").click();
  assert.match(await modal.getByLabel("Value").innerText(), /\n {2}"customer": 9007199254740993,\n/);
  await look("value");
  await page.keyboard.press("Escape");
  await rowOf("order-1042").getByRole("link").click();
  await see("acknowledged", rowOf("shipping"));
  await see("dead-lettered", rowOf("billing"));
  await see("Failed 3 times: the consumer reported a failure", rowOf("billing"));
  await see("card declined", rowOf("billing"));
  await look("message");
  await follow("Open the dead letter");
  await see("card declined", rowOf("open"));
  await open("Dead letters");
  await main.getByRole("columnheader", { name: "Open" }).waitFor();
  await look("dead-letter-topics");
  await follow("billing");
  await searchFor("fragile");
  await see("Searched 1 dead letter");
  await see("card declined", rowOf("order-1042"));
  await look("dead-letters");
  await press("Redrive");
  await see("1 message will be published again", modal);
  await see("Other groups will skip the copy", modal);
  await look("redrive");
  await press("Redrive", modal);
  await see("redriven", rowOf("order-1042"));
  await findKey("orders", "order-1042");
  await see("2 messages");
  await look("find");
  await main.getByRole("row").last().getByRole("link").click();
  await see("acknowledged", rowOf("billing"));
}

async function manageAGroup() {
  await open("Groups");
  await look("groups");
  await follow("shipping");
  await press("Pause");
  await press("Pause", modal);
  await see("paused");
  await press("Reset");
  await see(/will receive [\d,]+ messages again/, modal);
  await look("reset");
  await page.keyboard.press("Escape");
  await press("Resume");
  await press("Resume", modal);
  await see("stable");
  await see("ops", rowOf("shop@test"));
  await press("Settings");
  await modal.getByLabel("Retry delays").fill("5s, 1m");
  await modal.getByLabel("Attempts").fill("5");
  await look("group-settings");
  await press("Save", modal);
  await see("5 s, then 1 min each");
  await look("group");
}

async function manageATopic() {
  await open("Topics");
  await press("Create topic");
  await modal.getByLabel("Name").fill("not valid");
  await press("Create", modal);
  await modal.getByRole("alert").waitFor();
  await modal.getByLabel("Name").fill("scratch");
  await modal.getByLabel("Partitions").fill("1");
  await press("Create", modal);
  await see("No consumer groups");
  await press("Publish");
  await modal.getByLabel("Value", { exact: true }).fill("a test message");
  await look("publish");
  await press("Publish", modal);
  await see("as sequence 1", page);
  await press("Messages");
  await see("a test message");
  await follow("scratch");
  await press("Delete");
  await see("This deletes 1 message", modal);
  assert.ok(await modal.getByRole("button", { name: "Delete topic" }).isDisabled());
  await page.keyboard.type("scratch");
  await page.keyboard.press("Enter");
  await see("Deleted topic scratch", page);
  await main.getByRole("heading", { name: "Topics" }).waitFor();
}

async function showMarkup() {
  await findKey(MARKUP, MARKUP);
  await look("markup-find");
  await rowOf(MARKUP).getByRole("link").click();
  await see("<script>alert(1)</script>");
  await see("dead-lettered");
  await see("because " + MARKUP);
  await look("markup-message");
  await follow(MARKUP, rowOf("dead-lettered"));
  await main.getByRole("heading", { name: MARKUP }).waitFor();
  await look("markup-group");
  await open("Dead letters");
  await follow(MARKUP);
  await searchFor("<script>");
  await main.locator("mark").click();
  await see("<script>alert(1)</script>", modal);
  await see("because " + MARKUP, modal);
  await look("markup-letter");
  await page.keyboard.press("Escape");
}

async function checkTheOverview() {
  if (MORTARMQ_SCREENSHOTS) await page.waitForTimeout(30_000); // fills the charts
  const history = page.waitForResponse((response) => response.url().endsWith("/history?node=leader"));
  await open("Overview");
  const { samples } = await (await history).json();
  assert.ok(samples.some((s) => s.published_per_s > 0 && s.acknowledged_per_s > 0 && s.latency), "the charts open without the leader's history");
  await see("leader", rowOf(`Node ${LEADER_ID}`));
  await see("follower", rowOf("this console"));
  await see("Largest topics");
  assert.equal(await main.getByRole("note").count(), 0, "a healthy cluster has a warning");
  await look("overview");
}

async function watchAFailover() {
  process.kill(Number(LEADER_PID), "SIGKILL");
  await see("unreachable", rowOf(`Node ${LEADER_ID}`));
  await see(/Node \d became the leader/);
  await see("Degraded", page);
  await press("Theme", page);
  await look("failover");
  await findKey("orders", "order-1001");
}

try {
  await page.goto(`http://${FOLLOWER}/ui/`);
  await signIn("wrong");
  await see("The token is not valid");
  await look("sign-in");
  await signIn(TOKEN);
  await see("Healthy", page);
  await limitTheLargestTopic();
  await tailTheTopic();
  await rescueAnOrder();
  await manageAGroup();
  await manageATopic();
  await showMarkup();
  await open("Connections");
  await see("ops", rowOf("shop@test"));
  await look("connections");
  await checkTheOverview();
  await watchAFailover();
  assert.deepEqual(problems, []);
} catch (error) {
  console.error(problems, await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
