// Scenes that change nothing.

import assert from "node:assert/strict";

const PHONE = { width: 360, height: 740 };
const MAX_FIRST_PAGE_BYTES = 100_000;

// Checks the page as it is now with axe, and for sideways scrolling on a phone. In the dark it
// repeats the rules that depend on colours. With HOLDFAST_SCREENSHOTS, it saves all three there.
export async function checkLooks(page, axeSource) {
  const desk = page.viewportSize();
  const directory = process.env.HOLDFAST_SCREENSHOTS;
  const name = new URL(page.url()).pathname.replace(/\d{15,}/, "ID").replaceAll("/", "-");
  const save = (look) => directory && page.screenshot({ path: `${directory}/${look}${name}.png`, fullPage: true });
  await page.evaluate(axeSource);
  async function check(colorScheme, options) {
    await page.emulateMedia({ colorScheme });
    await save(colorScheme);
    const { violations } = await page.evaluate((it) => axe.run({ resultTypes: ["violations"], ...it }), options);
    const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
    const found = serious.flatMap(({ id, nodes }) => nodes.map((it) => `${id}: ${it.html} ${it.failureSummary}`));
    assert.deepEqual(found, [], `${page.url()}, ${colorScheme}`);
  }
  await check("light", {});
  await check("dark", { runOnly: ["color-contrast", "link-in-text-block"] });
  await page.setViewportSize(PHONE);
  await save("narrow");
  const width = await page.evaluate(() => document.documentElement.scrollWidth);
  const cut = await page.locator(".button:visible").evaluateAll((buttons) =>
    buttons.filter((it) => it.getBoundingClientRect().right > innerWidth).map((it) => it.textContent),
  );
  await page.setViewportSize(desk);
  assert.deepEqual(cut, [], `${page.url()} cuts buttons off on a phone`);
  assert(width <= PHONE.width, `${page.url()} is ${width} pixels wide on a phone`);
}

export async function morning({ page }) {
  const responses = [];
  page.on("response", (response) => responses.push(response));
  await page.goto("/");
  // The sizes are those before compression.
  const bodies = await Promise.all(responses.map((response) => response.body()));
  const bytes = bodies.reduce((sum, body) => sum + body.length, 0);
  assert(bodies.length >= 5 && bytes < MAX_FIRST_PAGE_BYTES, `${bodies.length} files, ${bytes} bytes`);

  await page.getByText("2 of 3 sources need a look").waitFor();
  const states = await page.locator(".sources tbody tr:not(.advice) td:nth-child(-n + 2)").allInnerTexts();
  assert.deepEqual(states, ["archive", "No backup", "bank", "Not scheduled", "shop", "Protected"]);
  assert.deepEqual(await page.locator(".status.ok").allInnerTexts(), ["Protected", "Passed"]);
  assert.match(await page.locator("#advice-archive").innerText(), /Create a schedule|the first backup is running: open the job/i);
  assert.match(await page.locator("#source-shop").innerText(), /last \d+ (s|min)|last <1 s/);

  // The first page learns the reader's zone, which is five and a half hours ahead of UTC.
  await page.getByText(/Times in Asia/).waitFor();
  const until = page.locator("#source-shop time").first();
  const local = new Date(Date.parse(await until.getAttribute("datetime")) + 5.5 * 3600_000);
  assert((await until.innerText()).endsWith(local.toISOString().slice(11, 19)));

  // The running backup moves without a reload.
  const job = page.getByRole("group", { name: "Running jobs" }).getByRole("row", { name: /archive/ });
  const progress = await job.locator("progress").elementHandle();
  const before = await progress.evaluate((it) => it.value);
  await page.waitForFunction(([it, value]) => it.value > value, [progress, before]);
  await job.getByRole("cell", { name: /iB\/s$/ }).waitFor();
  await job.getByRole("cell", { name: /^\d+ (min|s)/ }).waitFor();
}

// Follows links until it has seen one page of each kind. Returns the kinds.
export async function everyPage({ page, checkLooks }) {
  const kindOf = (path) => path.split("?")[0].replace(/\d+$/, "ID");
  const paths = new Map(["/", "/login", "/no-such-page"].map((path) => [path, path]));
  const errors = [];
  for (const path of paths.values()) {
    await page.goto(path);
    await page.waitForFunction(() => !document.querySelector("[aria-busy], #main[data-zone='']"));
    await checkLooks().catch((error) => errors.push(error.message));
    const links = await page.locator("a[href^='/']").evaluateAll((all) => all.map((it) => it.getAttribute("href")));
    for (const link of links) if (!paths.has(kindOf(link))) paths.set(kindOf(link), link);
  }
  assert(errors.length === 0, errors.join("\n"));
  return [...paths.keys()];
}

// The source's log has one large insertion. Its bar stands above its time on the timeline, in every period.
export async function oneAxis({ page, checkLooks }) {
  const settled = () => page.waitForFunction(() => !document.querySelector("[aria-busy]"));
  const bar = page.getByRole("link", { name: /20,000 inserted/ });
  await page.goto("/");
  await page.getByText(/Times in Asia/).waitFor();
  await page.getByRole("heading", { name: "History of shop" }).waitFor();
  await checkLooks();

  await page.goto("/sources/shop");
  for (const range of ["All", "10 min"]) {
    await page.getByRole("radio", { name: range }).check();
    await bar.waitFor();
    await settled();
    assert.equal(await page.locator(".axis").count(), 1);
    const { from, to } = await page.locator("#timeline").evaluate((it) => ({ ...it.dataset }));
    const query = new URL(await bar.getAttribute("href"), page.url()).searchParams;
    const middle = (Date.parse(query.get("since")) + Date.parse(query.get("until"))) * 500;
    const slider = await page.getByRole("slider").boundingBox();
    const box = await bar.boundingBox();
    const error = box.x + box.width / 2 - (slider.x + (slider.width * (middle - from)) / (to - from));
    assert(Math.abs(error) < 4, `${range}: the bar is ${error} pixels from its time`);
  }
  await checkLooks();
}
