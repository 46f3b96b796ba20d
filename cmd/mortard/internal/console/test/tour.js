// An operator's tour of the console. TestInteropConsole starts the cluster and its traffic, and sets the environment.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";

const { CHROMIUM, MARKUP, TOKEN, LEADER, LEADER_ID, LEADER_PID, FOLLOWER, MORTARMQ_SCREENSHOTS } = process.env;

const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu", "--disable-quic"] });
const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
page.setDefaultTimeout(60_000);

const problems = [];
page.on("pageerror", (error) => problems.push(`script error: ${error.stack}`));
page.on("dialog", (dialog) => problems.push("markup was executed") && dialog.dismiss());
page.on("console", (message) => /Content Security Policy|Trusted/.test(message.text()) && problems.push(message.text()));
page.on("request", (request) => [LEADER, FOLLOWER].includes(new URL(request.url()).host) || problems.push(`outside request: ${request.url()}`));

const main = page.getByRole("main");
const modal = page.getByRole("dialog");
const see = (text, within = main) => within.getByText(text).first().waitFor();
const follow = (name, within = main) => within.getByRole("link", { name, exact: true }).first().click();
const press = (name, within = main) => within.getByRole("button", { name, exact: true }).first().click();
const open = (name) => follow(name, page.getByRole("navigation"));
const rowOf = (text) => main.getByRole("row").filter({ hasText: text }).first();

async function look(name) {
  await main.getByText("Loading…").first().waitFor({ state: "hidden" });
  assert.equal(await page.locator(":is(main, dialog) :is(img, script)").count(), 0, `${name}: markup became elements`);
  if (MORTARMQ_SCREENSHOTS) await page.screenshot({ path: `${MORTARMQ_SCREENSHOTS}/${name}.png` });
}

async function signIn(token) {
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
}

async function findKey(topic, key) {
  await open("Find");
  await main.getByLabel("Topic").fill(topic);
  await page.keyboard.press("Tab");
  await page.keyboard.press("Tab");
  await page.keyboard.type(key);
  await page.keyboard.press("Enter");
  await rowOf(key).waitFor();
}

async function rescueAnOrder() {
  await findKey("orders", "order-1042");
  await look("find");
  await rowOf("order-1042").getByRole("link").click();
  await see("acknowledged", rowOf("shipping"));
  await see("dead-lettered", rowOf("billing"));
  await see("Failed 3 times: the consumer reported a failure", rowOf("billing"));
  await see("card declined", rowOf("billing"));
  await look("message");
  await follow("Open the dead letter");
  await rowOf("order-1042").waitFor();
  await look("dead-letters");
  await press("Redrive");
  await see("1 message will be published again", modal);
  await see("Other groups will skip the copy", modal);
  await look("redrive");
  await press("Redrive", modal);
  await see("redriven", rowOf("order-1042"));
  await findKey("orders", "order-1042");
  await see("2 messages");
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
  await look("group");
}

async function manageATopic() {
  await open("Topics");
  await look("topics");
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
  await press("Browse");
  await see("a test message");
  await follow("scratch");
  await press("Delete");
  await see("This deletes 1 message", modal);
  assert.ok(await modal.getByRole("button", { name: "Delete topic" }).isDisabled());
  await page.keyboard.type("scratch");
  await page.keyboard.press("Enter");
  await follow("orders");
  await rowOf("billing").waitFor();
  await look("topic");
  await press("Browse");
  await look("browse");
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
  await press("View");
  await see("<script>alert(1)</script>", modal);
  await see("because " + MARKUP, modal);
  await look("markup-letter");
  await page.keyboard.press("Escape");
}

async function watchAFailover() {
  await page.goto(`http://${FOLLOWER}/ui/`);
  await signIn(TOKEN);
  await see("leader", rowOf(`Node ${LEADER_ID}`));
  process.kill(Number(LEADER_PID), "SIGKILL");
  await see("unreachable", rowOf(`Node ${LEADER_ID}`));
  await see(/Node \d became the leader/);
  await see("Degraded", page);
  await press("Theme", page);
  await look("failover");
  await findKey("orders", "order-1001");
}

try {
  await page.goto(`http://${LEADER}/ui/`);
  await signIn("wrong");
  await see("The token is not valid");
  await look("sign-in");
  await signIn(TOKEN);
  await see("Healthy", page);
  await rescueAnOrder();
  await manageAGroup();
  await manageATopic();
  await showMarkup();
  await open("Connections");
  await rowOf("ops").waitFor();
  await look("connections");
  await open("Overview");
  if (MORTARMQ_SCREENSHOTS) await page.waitForTimeout(45_000); // fills the charts
  await look("overview");
  await watchAFailover();
  assert.deepEqual(problems, []);
} catch (error) {
  console.error(problems, await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
