// Scenes that fill in dialogs.

import assert from "node:assert/strict";

// Fills in each dialog without sending it, and returns the statements that they show.
export async function statements({ page, checkLooks }, dialogs) {
  const shown = [];
  for (const [path, button, fields] of dialogs) {
    await page.goto(path);
    await page.getByRole("button", { name: button, exact: true }).click();
    const dialog = page.getByRole("dialog");
    for (const [name, value] of Object.entries(fields)) {
      const field = dialog.locator(`[name=${name}]`);
      await field.focus();
      const isMenu = await field.evaluate((it) => it.matches("select"));
      await (isMenu ? field.selectOption(value) : field.fill(value));
    }
    // A refresh leaves the dialog open, with its values and the focus.
    await page.evaluate(
      () => new Promise((done) => document.addEventListener("holdfast:updated", done)),
    );
    const [name, value] = Object.entries(fields).at(-1);
    assert.equal(await dialog.locator(`[name=${name}]:focus`).inputValue(), value);
    await checkLooks();
    shown.push(await dialog.locator("code").textContent());
  }
  return shown;
}

async function fillIn(page, button, { kind, ...fields }) {
  await page.getByRole("button", { name: button, exact: true }).first().click();
  const dialog = page.getByRole("dialog");
  // The kind decides which fields there are.
  if (kind) await dialog.locator("[name=kind]").selectOption(kind);
  for (const [name, value] of Object.entries(fields)) await dialog.locator(`[name=${name}]`).fill(value);
  return dialog;
}

// Adds each channel, and tests it.
export async function addChannels({ page }, channels) {
  await page.goto("/notifications");
  for (const fields of channels) {
    await (await fillIn(page, "Add channel", fields)).getByRole("button", { name: "Add the channel" }).click();
    await page.getByText(`Channel ${fields.name} is added`).waitFor();
    await page.locator(`#channel-${fields.name}`).getByRole("button", { name: "Test", exact: true }).click();
    await page.getByRole("dialog").locator(".primary").click();
    await page.getByText(`The receiver of ${fields.name} accepted`).waitFor();
  }
}

// The schedule is in the zone of Berlin, and has two chains. Returns the secret of a new token.
export async function mistakes({ page, checkLooks }, { schedule, cadence }) {
  await page.goto("/tokens");
  const dialog = await fillIn(page, "Create token", { name: "night", lifetime: "soon" });
  const create = dialog.getByRole("button", { name: "Create the token" });
  await create.click();
  await dialog.getByRole("alert").waitFor();
  assert.equal(await dialog.locator("[aria-invalid]:focus").inputValue(), "soon");
  await checkLooks();
  await dialog.locator("[name=lifetime]").fill("9d");
  await create.evaluate((button) => [button.click(), button.click()]);
  await page.getByRole("heading", { name: "Token night" }).waitFor();
  const secret = await page.locator(".equivalent code").innerText();

  await page.goto(`/schedules/${schedule}/edit`);
  assert.doesNotMatch(await page.locator("[name=recurring]").inputValue(), /TZ/);
  await page.getByLabel("Time zone").fill("Asia/Tokyo");
  await page.locator("[name=recurring]").fill(cadence);
  await page.getByLabel("Keep the last fulls").fill("1");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("removes 1 full backup").waitFor();
  await page.getByLabel("Go on in spite of removed-backups").check();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("The schedule is changed").waitFor();
  return secret;
}
