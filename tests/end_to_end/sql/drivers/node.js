// What a program for Node.js does with a cluster, through pg.
const { Client } = require("pg");

const [port, collection] = process.argv.slice(2);

async function main() {
  const client = new Client({ host: "127.0.0.1", port: Number(port), user: "ann", database: "bank" });
  const notices = [];
  client.on("notice", (notice) => notices.push(notice.message));
  await client.connect();

  const backup = await client.query("BACKUP INTO $1", [collection]);
  const { job_id, ...job } = backup.rows[0];
  console.log(backup.command, backup.rowCount, JSON.stringify(job));

  const status = { name: "status", text: "SELECT status, created FROM [SHOW JOBS] WHERE job_id = $1" };
  for (let round = 0; round < 3; round += 1) {
    const { rows } = await client.query({ ...status, values: [job_id] });
    if (round === 2) console.log("prepared", rows[0].status, rows[0].created instanceof Date);
  }

  const array = await client.query({ text: "SHOW BACKUP FROM LATEST IN $1", values: [collection], rowMode: "array" });
  console.log("rows", array.rows.length, notices[0].split(":")[0]);

  for (const text of ["SHOW JBOS", "PAUSE JOB 4711"]) {
    await client.query(text).catch((error) => console.log("error", error.code, error.position, error.hint));
  }
  console.log("several", (await client.query("SELECT 1; SELECT 2 AS two")).map((result) => result.rows.length));
  await client.end();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
