// Scenes with standbys.

// Adds a delayed standby of shop on spare, and promotes it.
export async function addAndPromote({ page, checkLooks }) {
  const open = () => page.getByRole("navigation", { name: "Main" }).getByRole("link", { name: "Standbys" }).click();
  await page.goto("/");
  await page.getByText(/Times in Asia/).waitFor();
  await open();
  await page.getByRole("link", { name: "Add a standby" }).click();
  await page.locator("[name=database]").fill("shop");
  await page.locator("[name=delay]").fill("1h");
  await page.getByText("More options").click();
  await checkLooks();
  await page.getByRole("button", { name: "Add the standby" }).click();
  await page.getByRole("heading", { name: "Standby on spare" }).waitFor();

  // The row turns green without a reload.
  await open();
  await page.getByRole("row", { name: /Current.*1 h/ }).waitFor();
  await checkLooks();
  await page.goto("/");
  await page.getByRole("heading", { name: "Standbys" }).waitFor();
  await checkLooks();

  // A refresh keeps the dialog and its time.
  await page.goto("/standbys");
  await page.getByRole("button", { name: "Promote", exact: true }).click();
  await page.getByRole("dialog").locator("[name=as_of]").fill("latest");
  await page.getByRole("dialog").locator("[name=old-open]").check();
  await page.evaluate(() => new Promise((done) => document.addEventListener("holdfast:updated", done)));
  await checkLooks();
  await page.getByRole("button", { name: "Promote shop on spare" }).click();
  await page.getByRole("heading", { name: "Promotion on spare" }).waitFor();
  await page.getByText("Succeeded", { exact: true }).waitFor();
}
