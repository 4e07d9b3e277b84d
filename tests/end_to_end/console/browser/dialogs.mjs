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
