// Uses the console as an operator and as a viewer would, through a coordinator that does not lead. The cluster is the local one,
// unless VT_CONSOLES lists the consoles of another and VT_PKI_DIR names its PKI.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync, spawnSync } = require("node:child_process");
const axe = require("axe-core");
const { chromium } = require("playwright-core");

const pictures = process.argv[2] ?? process.env.VT_PICTURES;
// All rules of axe-core once; then those that depend on colours or on the width.
const LOOKS = {
  light: ["light", 1280, {}],
  dark: ["dark", 1280, { runOnly: ["color-contrast", "link-in-text-block"] }],
  narrow: ["light", 500, { runOnly: ["scrollable-region-focusable"] }],
};
// The exit code of some commands tells of the cluster, not of the command.
const vtctl = (...words) => JSON.parse(spawnSync("vtctl", ["-o", "json", ...words]).stdout);
const local = process.env.VT_CONSOLES ? undefined : vtctl("local", "status");
const consoles = process.env.VT_CONSOLES?.split(" ") ?? local.processes.filter((it) => !it.tablet && it.pid).map((it) => new URL(it.status_page).origin);
const pki = process.env.VT_PKI_DIR ?? `${process.env.VT_LOCAL_DIR ?? local.dir}/pki`;
const tablet = vtctl("tablet", "list")[0].alias;

async function signIn(browser, options, ...flags) {
  const link = new URL(vtctl("console", ...flags).url);
  const baseURL = consoles.find((it) => it !== link.origin) ?? link.origin;
  const page = await browser.newPage({ baseURL, ignoreHTTPSErrors: true, ...options });
  assert.equal((await page.goto("/users")).status(), 403);
  await page.goto(link.pathname + link.search);
  return page;
}

async function everyPageIsClean(page) {
  const complaints = [];
  page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && complaints.push(message.text()));
  page.on("pageerror", (error) => complaints.push(error.message));
  const paths = ["", "replica-set/main", `tablet/${tablet}`, "keyspaces", `keyspace/${vtctl("keyspace", "list")[0].name}`, "queries", "sessions"];
  for (const path of [...paths, "backups", "workflows", "events", "event/5", "users", "coordinators", "findings", "do/switchover?of=main"]) {
    assert.equal((await page.goto(`/${path}`)).status(), 200, path);
    await page.evaluate(axe.source);
    for (const [look, [colorScheme, width, rules]] of Object.entries(LOOKS)) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 760 });
      const violations = await page.evaluate(async (it) => (await axe.run({ ...it, resultTypes: ["violations"] })).violations, rules);
      const found = violations.map((it) => `${it.id}: ${it.nodes[0].html}`);
      if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) found.push("wider than the window");
      complaints.push(...found.map((it) => `/${path}, ${look}: ${it}`));
      if (pictures) await page.screenshot({ path: `${pictures}/${path.split("/")[0] || "fleet"}-${look}.png` });
    }
  }
  assert.deepEqual(complaints, []);
}

async function send(page, from, button, reason, fields = {}) {
  await page.goto(from);
  await page.getByRole("link", { name: button }).press("Enter");
  for (const [label, text] of Object.entries({ ...fields, Reason: reason })) await page.getByLabel(label).fill(text);
  await page.getByLabel("Reason").press("Enter");
  await page.waitForURL((url) => url.pathname === from);
}

function eventIsRecorded(kind, reason) {
  const events = vtctl("events", "--limit", "100").map((it) => JSON.stringify(it));
  assert.ok(events.some((it) => it.includes(kind) && it.includes(reason)), `no event ${kind} with '${reason}'`);
}

// For a healthy cluster with a backup store, and with only one user, whom it may drop.
async function otherFormsWorkWithoutScript(page, user) {
  for (const [from, button, kind, fields] of [
    ["/users", "Drop", "user.", { "Type its name": user }],
    ["/replica-set/main", "Move the primary", "switchover"],
    ["/replica-set/main", "Durability", "durability", { Acknowledgements: "2" }],
    ["/replica-set/main", "Durability", "durability", { Acknowledgements: "1" }],
    ["/backups", "Back up now", "backup"],
    [`/tablet/${tablet}`, "Drain", "tablet.drained"],
    [`/tablet/${tablet}`, "Undrain", "tablet.undrained"],
  ]) {
    const reason = `${button} by keyboard, ${Date.now()}`;
    await send(page, from, button, reason, fields);
    eventIsRecorded(kind, reason);
    const deadline = Date.now() + 60_000;
    while (vtctl("replica-set", "show", "main").phase !== "stable") {
      assert.ok(Date.now() < deadline, `main is not stable after ${button}`);
      await page.waitForTimeout(200);
    }
  }
}

async function formsWorkWithoutScript(page, watching) {
  await watching.goto("/");
  await send(page, "/replica-set/main", "Hold failovers", "<b>new switches</b>");
  await watching.getByText("will not fail over").filter({ hasText: "<b>new switches</b>" }).first().waitFor();
  await send(page, "/replica-set/main", "End the hold", "they are in");
  assert.match(JSON.stringify(vtctl("events", "--subject", "replica-set/main")), /hold\.ended.*requested_by.*operator.*they are in/);
}

async function othersChangeNothing(operator, viewer) {
  await viewer.goto("/replica-set/main");
  assert.equal(await viewer.locator("a.button").count(), 0);
  const form = { of: "main", number: "5", reason: "not allowed" };
  for (const [page, site] of [[viewer, "same-origin"], [operator, "same-site"]]) {
    assert.equal((await page.request.post("/do/hold", { form, headers: { "sec-fetch-site": site } })).status(), 403);
  }
  assert.ok(!vtctl("doctor").some((it) => it.id === "held"));
}

// The test of the cluster leaves a session in this statement, and sets VT_SLEEPER.
async function aSessionIsEnded(operator, viewer) {
  await operator.goto("/sessions?q=SLEEP(600)");
  await operator.getByText("'a literal'").waitFor();
  await viewer.goto("/sessions");
  assert.match(await viewer.innerText("main"), /runs for/);
  assert.doesNotMatch(await viewer.content(), /a literal/);
  await operator.getByRole("link", { name: "End" }).press("Enter");
  await operator.getByLabel("Reason").fill("it was forgotten");
  await operator.getByLabel("Reason").press("Enter");
  await operator.waitForURL("/sessions");
}

async function main() {
  const name = `browser${process.pid}`;
  execFileSync("vtctl", ["pki", "--pki-dir", pki, "issue", "viewer", name]);
  const reachable = new Set(consoles.map((it) => `EXCLUDE ${new URL(it).hostname}`));
  const args = ["--disable-gpu", `--host-resolver-rules=MAP * ~NOTFOUND, ${[...reachable].join(", ")}`];
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
  try {
    const operator = await signIn(browser, {});
    const withoutScript = await signIn(browser, { javaScriptEnabled: false });
    await formsWorkWithoutScript(withoutScript, operator);
    if (process.env.VT_DROPPED_USER) await otherFormsWorkWithoutScript(withoutScript, process.env.VT_DROPPED_USER);
    const viewer = await signIn(browser, {}, "--tls-dir", `${pki}/issued/viewer-${name}`);
    await othersChangeNothing(operator, viewer);
    await everyPageIsClean(operator);
    if (process.env.VT_SLEEPER) await aSessionIsEnded(operator, viewer);
    console.log("console: all pages and forms are right");
  } finally {
    await browser.close();
  }
}

main();
