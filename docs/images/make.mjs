// Makes the pictures of the console again: a shop under load, with one wrong DELETE.
//
//   node docs/images/make.mjs PROGRAM SERVER [DIRECTORY]
//
// SERVER is the address of an empty PostgreSQL server that `protect` accepts, such as
// postgres://postgres@127.0.0.1:5432. It keeps the database `shop` and its slot, so discard it
// afterwards. `cargo xtask servers` installs the browser and its driver.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { delimiter, join, resolve } from "node:path";
import { setTimeout } from "node:timers/promises";
import { fileURLToPath } from "node:url";

const SHOP = `
  CREATE TABLE customers (id serial PRIMARY KEY, name text);
  CREATE TABLE orders (
    id serial PRIMARY KEY, customer_id int REFERENCES customers ON DELETE CASCADE, status text);
  CREATE INDEX ON orders (customer_id);
  INSERT INTO customers (name) SELECT 'customer ' || n FROM generate_series(1, 2000) n;
  INSERT INTO orders (customer_id, status)
    SELECT 1 + n % 2000, 'paid' FROM generate_series(1, 20000) n`;

// Writes orders five times a second. It spares the customers that the accident deletes.
const load = (seconds) => `DO $$ BEGIN FOR step IN 1..${seconds * 5} LOOP
  INSERT INTO orders (customer_id, status)
    SELECT 501 + n, 'paid' FROM generate_series(1, 40 + (random() * 120)::int) n;
  UPDATE orders SET status = 'shipped'
    WHERE customer_id BETWEEN 1000 + step AND 1003 + step + step % 11;
  COMMIT;
  PERFORM pg_sleep(0.2);
END LOOP; END $$`;

const here = fileURLToPath(new URL(".", import.meta.url));
const [program, server, output = here] = process.argv.slice(2);
const packages = join(here, "../../target/servers/browser/package.json");
const { chromium } = createRequire(packages)("playwright-core");
const executablePath = process.env.PATH.split(delimiter)
  .map((directory) => join(directory, "chromium"))
  .find(existsSync);

async function findFreeAddress() {
  const listener = createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const { port } = listener.address();
  await once(listener.close(), "close");
  return `127.0.0.1:${port}`;
}

const directory = mkdtempSync(join(tmpdir(), "holdfast-pictures-"));
const [listen, http] = [await findFreeAddress(), await findFreeAddress()];
const env = { ...process.env, HOLDFAST_COORDINATOR: listen, HOLDFAST_PROFILE: "" };
const options = { cwd: directory, env, encoding: "utf8", stdio: "pipe" };
const holdfast = (line) => execFileSync(resolve(program), line.split(" "), options);
const psql = (database, sql) => execFileSync("psql", ["-Xc", sql, `${server}/${database}`], options);

async function waitForOutput(line, pattern) {
  for (let attempt = 0; attempt < 300; attempt++) {
    if (pattern.test(holdfast(line))) return;
    await setTimeout(200);
  }
  throw new Error(`holdfast ${line} never printed ${pattern}`);
}

async function protectShop() {
  psql("postgres", "CREATE DATABASE shop");
  psql("shop", SHOP);
  writeFileSync(join(directory, "passphrase"), "only for the pictures");
  holdfast(`source add shop --member main=${server}/postgres`);
  holdfast(`connection add vault ${directory}/vault`);
  holdfast(
    "schedule add shop INTO external://vault/shop --label shop --database shop --recurring @hourly " +
      "--recovery-point 10s --keep 14d --prove weekly --passphrase-file passphrase",
  );
  await waitForOutput("job list", /FOLLOW/);
  holdfast("schedule prove shop");
}

async function takePictures() {
  const args = ["--disable-background-networking", "--disable-component-update", "--no-first-run"];
  const browser = await chromium.launch({ executablePath, args });
  try {
    const viewport = { width: 1280, height: 724 };
    const page = await browser.newPage({ baseURL: `http://${http}`, viewport, timezoneId: "UTC" });
    const settled = () => page.waitForFunction(() => !document.querySelector("[aria-busy]"));
    await page.goto("/");
    await page.getByText("Passed", { exact: true }).waitFor();
    await settled();
    await page.screenshot({ path: join(output, "console-overview.png") });

    await page.goto("/sources/shop");
    await page.getByRole("radio", { name: "All" }).check();
    await page.getByRole("link", { name: /5,500 deleted/ }).waitFor();
    await settled();
    await page.screenshot({ path: join(output, "console-restore.png") });
  } finally {
    await browser.close();
  }
}

const start = `start --single --secure=false --data-dir data --listen ${listen} --http-addr ${http}`;
const node = spawn(resolve(program), start.split(" "), { ...options, stdio: ["ignore", "pipe", "ignore"] });
try {
  await once(node.stdout, "data");
  await protectShop();
  psql("shop", load(15));
  holdfast("schedule run shop");
  psql("shop", load(15));
  psql("shop", "DELETE FROM customers WHERE id <= 500");
  psql("shop", load(12));
  await waitForOutput("schedule show shop", /last test: *passed/);
  await takePictures();
} finally {
  node.kill();
  await once(node, "exit");
  rmSync(directory, { recursive: true });
}
