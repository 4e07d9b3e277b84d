// Scenes that set something up.
import assert from "node:assert/strict";

// Only the mouse is used, and values are pasted. Returns the passphrase that the console has made.
export async function fromNothing({ page, checkLooks }, { password, port, store }) {
  const click = (name) => page.getByRole("button", { name, exact: true }).or(page.getByRole("link", { name, exact: true })).click();
  const paste = async (fields) => {
    for (const [name, value] of Object.entries(fields)) await page.locator(`[name=${name}]`).fill(value ?? "");
  };
  await page.goto("/");
  await paste({ user: "ann", password });
  await page.getByRole("button", { name: "Log in" }).first().click();
  await page.getByText(/Times in Asia/).waitFor();
  await checkLooks();
  await click("Protect a server");

  await paste({ name: "shop", host: "127.0.0.1", port, password });
  await checkLooks();
  await click("Check the server");
  await page.getByText("Nothing is missing").waitFor();
  await checkLooks();
  await click("Choose a store");

  const { host, pathname, searchParams: given } = new URL(store);
  const secret = given.get("AWS_SECRET_ACCESS_KEY");
  await paste({ bucket: host + pathname, region: given.get("AWS_REGION"), endpoint: given.get("AWS_ENDPOINT") });
  await paste({ key: given.get("AWS_ACCESS_KEY_ID"), secret });
  await checkLooks();
  await click("Test the store");

  const passphrase = await page.locator("#schedule code").innerText();
  await page.getByLabel("I have saved it").click();
  await checkLooks();
  await click("Start the first backup");
  await click("Test now");
  await click("Start the test");
  await page.getByText("shop is protected").waitFor();
  await checkLooks();

  for (const path of ["/", "/sources/shop/servers", "/sources/shop/trends", "/schedules", "/jobs", "/audit"]) {
    await page.goto(path);
    const content = await page.content();
    for (const text of [password, secret, passphrase]) assert(!content.includes(text), `${path} shows a secret`);
    if (path !== "/audit") assert.doesNotMatch(await page.locator("main").innerText(), /\d{15}/, path);
    await checkLooks();
  }
  return passphrase;
}
