// Plays one scene in Chromium, and prints its result as JSON.
//
//   node play.mjs PACKAGES ORIGIN SCENE ARGUMENTS
//
// Every scene also fails on a script error, a violation of the content security policy, and a
// request to another origin.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";

import * as dialogs from "./dialogs.mjs";
import * as looking from "./looking.mjs";
import * as restoring from "./restoring.mjs";
import * as setup from "./setup.mjs";
import * as standbys from "./standbys.mjs";

const FLAGS = [
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--disable-quic",
  "--no-first-run",
];
// Nothing waits this long unless it fails.
const TIMEOUT_MS = 60_000;

const [packages, origin, scene, given] = process.argv.slice(2);
const require = createRequire(join(packages, "package.json"));
const programs = process.env.PATH.split(delimiter).map((directory) => join(directory, "chromium"));
const executablePath = programs.find(existsSync);
assert(executablePath, "chromium is not on the PATH: run `cargo xtask servers`");

const browser = await require("playwright-core").chromium.launch({ executablePath, args: FLAGS });
const viewport = { width: 1280, height: 900 };
const context = await browser.newContext({ baseURL: origin, viewport, timezoneId: "Asia/Kolkata" });
context.setDefaultTimeout(TIMEOUT_MS);
const page = await context.newPage();

const violations = [];
await context.exposeFunction("reportViolation", (text) => violations.push(text));
await context.addInitScript(() => {
  document.addEventListener("securitypolicyviolation", (event) => {
    reportViolation(`${event.violatedDirective} on ${location.pathname}`);
  });
});
page.on("pageerror", (error) => violations.push(error.stack));
context.on("request", (request) => {
  if (new URL(request.url()).origin !== origin) violations.push(`request to ${request.url()}`);
});

try {
  const checkLooks = () => looking.checkLooks(page, require("axe-core").source);
  const result = await { ...dialogs, ...looking, ...restoring, ...setup, ...standbys }[scene]({ page, checkLooks }, JSON.parse(given));
  assert.deepEqual(violations, []);
  console.log(JSON.stringify(result ?? null));
} catch (error) {
  console.error(violations, page.url(), await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
