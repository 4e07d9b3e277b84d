// Scenes that restore something.

import assert from "node:assert/strict";

const settled = (page) => page.waitForFunction(() => !document.querySelector("[aria-busy]"));
const asOf = (page) => page.locator("[name=as_of]").inputValue();
const proposedName = (page) => page.getByLabel("Restore under the name").getAttribute("placeholder");
const row = (scope, name) => scope.locator(".object").filter({ hasText: name });
const gone = (page) => page.getByRole("group", { name: "Dropped or renamed" });

async function open(page, source) {
  await page.goto("/");
  await page.getByText(/Times in Asia/).waitFor();
  await page.getByRole("link", { name: `Restore from ${source}` }).click();
  await page.getByRole("slider").waitFor();
  await settled(page);
}

async function succeeds(page) {
  await page.waitForURL(/\/jobs\/\d+$/);
  await page.locator(".heading").getByText("Succeeded").waitFor();
}

// Only the mouse is used. The table is in the newest backup, and no longer on the server.
export async function justDropped({ page }, { table }) {
  await open(page, "shop");
  await row(gone(page), table).filter({ hasText: "gone from the server" }).click();
  await page.getByText(/Dry run: nothing/).waitFor();
  assert.equal(await proposedName(page), "log", "its own name is free");
  await page.goto(`/sources/shop?object=table:${table}&at=now`);
  await page.getByText("A new backup cannot recover its later changes").waitFor();
  await settled(page);

  // Both requests of a double click reach the server, even though the button prevents that.
  await page.route("**/restore", async (route) => {
    assert.match(route.request().postData(), /keeps_name=1/);
    const [response] = await Promise.all([route.fetch(), route.fetch()]);
    await route.fulfill({ response });
  });
  await page.getByRole("button", { name: "Restore table" }).dblclick();
  await succeeds(page);
}

// Only the mouse is used. The newest backup lacks the table, and `time` is inside an older one.
export async function droppedEarlier({ page }, { table, time }) {
  await open(page, "shop");
  await row(gone(page), table).filter({ hasText: "dropped after" }).click();
  await page.getByText("comes back in its newest state").waitFor();
  await settled(page);

  await restoreFromTimeline(page, time);
}

// Only the mouse is used. The log has rows of the table that no backup has.
export async function lastMoment({ page, checkLooks }, { table }) {
  await open(page, "shop");
  await row(gone(page), table).click();
  await page.getByText("comes back in its newest state").waitFor();
  await page.getByText(/Dry run: nothing/).waitFor();
  await checkLooks();
  await page.getByRole("button", { name: "Restore table" }).click();
  await succeeds(page);
}

// Only the mouse is used. `time` is in the log between two backups, and the later one lacks the table.
export async function beforeTheDrop({ page }, { table, time }) {
  await open(page, "shop");
  await row(gone(page), table).click();
  await page.getByText("comes back in its newest state").waitFor();
  await settled(page);
  await page.locator("#chains summary").click();
  await page.getByText(`Only ${table}: dropped since the last backup`).waitFor();
  await restoreFromTimeline(page, time);
}

async function restoreFromTimeline(page, time) {
  const { from, to } = await page.locator("#timeline").evaluate((it) => ({ ...it.dataset }));
  await page.getByRole("slider").scrollIntoViewIfNeeded();
  const box = await page.getByRole("slider").boundingBox();
  const y = box.y + box.height / 2;
  await page.mouse.move(box.x + box.width * 0.9, y);
  await page.mouse.down();
  await page.mouse.move(box.x + (box.width * (time - from)) / (to - from), y, { steps: 5 });
  assert(await page.locator("#start").isDisabled(), "the dry run was for another instant");
  await page.mouse.up();
  await settled(page);
  const error = Math.abs(Date.parse(await asOf(page)) * 1000 - time);
  assert(error < (2 * (to - from)) / box.width, `${error} microseconds from the pointer`);
  await page.getByRole("button", { name: "Restore table" }).click();
  await succeeds(page);
}

// `time` is after the newest backup, and the table still exists.
export async function wrongDelete({ page, checkLooks }, { table, time }) {
  await open(page, "shop");
  const field = page.getByRole("textbox", { name: "Time to restore" });
  await field.fill("last tuesday");
  await field.press("Enter");
  await page.locator("#failure").getByText("last tuesday").waitFor();
  await page.getByRole("button", { name: "1 hour ago" }).click();
  await page.getByText("The oldest backup is of").waitFor();

  await page.getByRole("searchbox").fill("ODD");
  await row(page, table).click();
  assert.equal(await page.locator(".object:visible").count(), 1);
  await field.fill(time);
  await field.press("Enter");
  await page.getByRole("button", { name: "Back up now" }).click();
  const arrived = (millis) => Date.parse(document.querySelector("[name=as_of]")?.value) === millis;
  await page.waitForFunction(arrived, Date.parse(time));
  await settled(page);

  // The dry run refuses the name of the live table.
  const name = page.getByLabel("Restore under the name");
  await name.fill(table.split(".").pop());
  await page.getByText(/Dry run: .* (is|are) refused$/).and(page.locator(".bad")).waitFor();
  assert(await page.locator("#start").isDisabled());
  await page.getByText("The same as SQL or as a command").click();
  await page.getByText("More options").click();
  await page.locator("#chains summary").click();
  await checkLooks();

  await name.fill("");
  await settled(page);
  const [sql, command] = await page.locator("#equivalent code").allTextContents();
  const result = { sql, command, name: await proposedName(page) };
  assert((await page.locator("[name=expected_name]").inputValue()).endsWith(result.name));
  await page.getByRole("button", { name: "Restore table" }).click();
  await succeeds(page);
  return result;
}

// The cluster has no key. The keyboard moves to the full backup, which has no history after it.
export async function passphrase({ page, checkLooks }, { passphrase, secrets }) {
  const seen = [];
  page.on("request", (request) => seen.push(request.url()));
  await open(page, "bank");
  await page.getByText("This backup is encrypted").waitFor();
  const field = page.getByLabel("Passphrase");
  await field.fill("a wrong one");
  await field.press("Enter");
  await page.locator("[data-needs-access]").filter({ hasNotText: "This backup is encrypted" }).waitFor();
  await checkLooks();
  await field.fill(passphrase);
  await field.press("Enter");
  await page.getByRole("radio", { name: /^bank database/ }).press("Space");
  await settled(page);

  const newest = await asOf(page);
  await page.getByRole("slider").press("ArrowLeft");
  await settled(page);
  assert.notEqual(await asOf(page), newest);
  assert(await page.getByRole("slider").evaluate((it) => it === document.activeElement));
  assert.match(await page.locator("#chains").textContent(), /1 chain, 1 gap.*No revision history/s);

  const name = await proposedName(page);
  assert.match(name, /^bank_\d{8}_\d{4}$/);
  seen.push(await page.content());
  await page.getByRole("button", { name: "Restore database" }).press("Enter");
  await succeeds(page);
  seen.push(await page.content());
  for (const secret of secrets) assert(!seen.join().includes(secret), "a secret is shown");
  return { name };
}

// The undo needs only the mouse. One transaction has deleted 400 rows of two tables.
export async function massDelete({ page, checkLooks }) {
  await open(page, "shop");
  await page.getByRole("link", { name: /800 deleted/ }).click();
  const accident = page.getByRole("row").filter({ hasText: "400 deleted" });
  assert.match(await accident.innerText(), /public\.<b>lines/);
  await checkLooks();

  await accident.getByRole("link", { name: "Restore to before" }).click();
  await page.getByText(/Dry run: nothing/).waitFor();
  await page.goBack();

  await accident.getByRole("link", { name: "Undo" }).click();
  await page.locator("ins").getByText("<script>alert(1)</script>").first().waitFor();
  await checkLooks();
  await page.getByRole("button", { name: "Write 800 rows to the live database" }).click();
  await succeeds(page);
}

// A bug has set the status of ten orders, and a migration has dropped a column and added it again.
export async function bugAndDroppedColumn({ page, checkLooks }) {
  await open(page, "shop");
  await page.getByRole("link", { name: "Find an accident" }).click();
  await page.getByLabel("Changed column").fill("status");
  await page.getByLabel("Condition").fill("status = 'sent' AND old.id > 495");
  await page.getByRole("button", { name: "Filter" }).click();
  await page.getByRole("link", { name: "Undo all that match" }).click();
  await page.getByText("Undo 1 transaction in database shop").waitFor();
  const id = await page.locator("tbody tr").first().locator("td").nth(1).innerText();
  await page.goBack();
  await page.getByText("Undo a list of transactions").click();
  await page.getByLabel("Their ids").fill(` id\n----\n ${id},\n ${id}\n(2 rows)\n`);
  await page.getByRole("button", { name: "Plan their undo" }).click();
  await page.getByText(`Undo transaction ${id} in database shop`).waitFor();
  await page.goBack();
  await page.getByRole("link", { name: "Undo all that match" }).click();
  await page.getByText("10 to set back").waitFor();
  await checkLooks();
  await page.getByRole("button", { name: "Write 10 rows to the live database" }).click();
  await succeeds(page);

  await open(page, "shop");
  await page.getByRole("link", { name: "Find an accident" }).click();
  const migration = page.getByRole("row").filter({ hasText: "dropped column note" });
  await migration.getByRole("link", { name: "Undo" }).click();
  await page.getByText("500 to set back").waitFor();
  await page.goBack();
  await page.getByText("Bring back a dropped column").click();
  await page.getByLabel("Table that has lost it").fill("<b>lines");
  await page.getByLabel("Its name").fill("note");
  await checkLooks();
  await page.getByRole("button", { name: "Plan", exact: true }).click();
  await page.getByRole("button", { name: "Write 500 rows to the live database" }).click();
  await succeeds(page);
}

// Two of three organisations have lost their projects since `time`.
export async function oneCustomer({ page, checkLooks }, { time }) {
  await open(page, "shop");
  await page.getByRole("link", { name: "Find an accident" }).click();
  await page.getByText("Bring one customer back").click();
  await page.getByLabel("The customer's row").fill("organizations=1");
  await page.getByLabel("Back to the time").fill(time);
  await checkLooks();
  await page.getByRole("button", { name: "Plan its undo" }).click();
  await page.getByText("10 to put back").waitFor();
  await page.getByText("How the tables belong to the customer").click();
  await page.getByText("organization_id (guessed) → organizations").waitFor();
  await checkLooks();

  await page.goto("/sources/shop/changes?for=organizations%3D1");
  await page.getByText("and 9 more").waitFor();
  await checkLooks();
  await page.getByRole("link", { name: "Bring back", exact: true }).click();
  await page.getByRole("button", { name: "Write 10 rows to the live database" }).click();
  await succeeds(page);

  await page.goto(`/sources/shop?object=database:shop&at=${time}`);
  await page.getByText(/Dry run: nothing/).waitFor();
  await page.getByText("More options").click();
  await page.getByLabel("The customer's row").fill("organizations=2");
  await page.getByLabel("Restore under the name").fill("second");
  await page.getByText("10 rows; organization_id").waitFor();
  await settled(page);
  await checkLooks();
  await page.getByRole("button", { name: "Restore database" }).click();
  await succeeds(page);
}

// Restores a table under a name. Returns the plan's text if that offers no start, and otherwise null.
export async function restoreOrRefusal({ page }, { table, name, time, accept }) {
  await page.goto(`/sources/shop?${new URLSearchParams({ object: `table:${table}`, at: time })}`);
  await page.locator("#plan .outcome").waitFor();
  await settled(page);
  await page.getByLabel("Restore under the name").fill(name);
  await settled(page);
  if (accept) await page.getByLabel(`Go on in spite of ${accept}`).check();
  await settled(page);
  if (await page.locator("#start").isDisabled()) return page.locator("#plan").innerText();
  await page.getByRole("button", { name: "Restore table" }).click();
  await succeeds(page);
  return null;
}

// Returns the boxes that still stop the undo, if there are any.
export async function undoOrRefusal({ page }, { transaction, accept }) {
  await page.goto(`/sources/shop/undo?transaction=${transaction}`);
  const write = page.getByRole("button", { name: /^Write \d+ rows? to the live database/ });
  await write.waitFor();
  if (accept) await page.getByLabel(`Go on in spite of ${accept}`).check();
  const stopping = await page.locator("label:has([name=accept]:invalid)").allInnerTexts();
  if (stopping.length > 0) return stopping.join("\n").replace(/\s+/g, " ");
  await write.click();
  await succeeds(page);
  return null;
}

// Ann is no admin, and so types the key. 25 transactions have each deleted an order, and the database `old` is gone.
export async function withKmsKey({ page, checkLooks }, { password, kms, time }) {
  await page.goto("/");
  await page.locator("[name=user]").fill("ann");
  await page.locator("[name=password]").fill(password);
  await page.getByRole("button", { name: "Log in" }).first().click();
  const typeKey = async () => {
    await page.getByLabel("Or the URI of a KMS key").fill(kms);
    await page.keyboard.press("Enter");
  };
  await page.getByRole("link", { name: "Restore from shop" }).click();
  await page.getByText("This backup is encrypted").waitFor();
  await typeKey();
  await page.locator("#activity").getByRole("link", { name: /deleted/ }).first().waitFor();
  await row(gone(page), /^\s*old\s+database/).waitFor();

  await page.getByRole("textbox", { name: "Time to restore" }).fill(time);
  await page.keyboard.press("Enter");
  await settled(page);
  await page.getByRole("radio", { name: /^shop database/ }).check();
  await page.getByText("More options").click();
  await page.getByLabel("The customer's row").fill("orders=7");
  await page.getByLabel("Restore under the name").fill("seventh");
  await page.getByText("The customer orders=7").waitFor();
  await settled(page);
  await page.getByRole("button", { name: "Restore database" }).click();
  await succeeds(page);
  await page.goBack();
  assert.equal(await page.getByLabel("The customer's row").inputValue(), "orders=7");

  await page.goto("/sources/shop/changes?kind=delete");
  await typeKey();
  await page.getByRole("link", { name: "Show 100" }).click();
  await page.getByText("There are more").waitFor({ state: "detached" });
  assert.equal(await page.getByRole("link", { name: "Undo", exact: true }).count(), 25);
  await page.getByText("Bring one customer back").click();
  await page.getByLabel("The customer's row").fill("orders=7");
  await page.getByLabel("In the database").first().fill("shop");
  await page.getByLabel("Back to the time").fill("last tuesday");
  await page.getByRole("button", { name: "Plan its undo" }).click();
  await page.locator("[name=back_to][aria-invalid]").waitFor();
  await checkLooks();
  // A time of day, as the console prints it.
  await page.getByLabel("Back to the time").fill(new Date(time).toLocaleTimeString("en-GB", { timeZone: "Asia/Kolkata" }));
  await page.getByRole("button", { name: "Plan its undo" }).click();
  await page.getByText("1 to put back").waitFor();
  assert.match(page.url(), /since=.*Z/);
  await page.goBack();
  await page.getByRole("link", { name: "Undo all that match" }).click();
  assert(!page.url().includes(kms));
  await page.getByRole("button", { name: "Write 25 rows to the live database" }).click();
  await succeeds(page);
}
