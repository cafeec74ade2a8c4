"use strict";
// What an application does with its library, as lines of text: the same lines at a server and through the
// router. Arguments: library, host, port, user; the password comes by the environment.

const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { inspect } = require("node:util");

const [LIBRARY, HOST, PORT, USER] = process.argv.slice(2);
const LOGIN = { host: HOST, port: Number(PORT), user: USER, password: process.env.CLIENT_PASSWORD };
// One connection reads what another has written.
const NEWEST = "/* plimsoll: consistency=strong */";
const MIB = 1 << 20;

/** Each library's own way of saying the same: rows with what is said of their columns, and a stream of rows. */
const LIBRARIES = {
  mysql2: () => {
    const library = require("mysql2/promise");
    const options = { ...LOGIN, timezone: "Z", multipleStatements: true, supportBigNumbers: true };
    const file = { infileStreamFactory: (name) => fs.createReadStream(name) };
    return {
      connect: (more) => library.createConnection({ ...options, ...more }),
      connectForFiles: () => library.createConnection({ ...options, ...file }),
      pool: (more) => library.createPool({ ...options, ...more, resetOnRelease: true }),
      columns: ([rows, columns]) => [rows, [columns ?? []].flat(2).map(column)],
      stream: (connection, sql) => connection.connection.query(sql).stream(),
    };
  },
  mariadb: () => {
    const library = require("mariadb");
    // The library gives a server that is busy one second by default.
    const patience = { connectTimeout: 10000, acquireTimeout: 30000 };
    const options = { ...LOGIN, ...patience, timezone: "Z", multipleStatements: true, maxAllowedPacket: 64 * MIB };
    return {
      connect: (more) => library.createConnection({ ...options, ...more }),
      connectForFiles: () => library.createConnection({ ...options, permitLocalInfile: true }),
      pool: (more) => library.createPool({ ...options, ...more, resetAfterUse: true, minDelayValidation: 0 }),
      columns: (rows) => [rows, [rows?.meta ?? []].flat(2).map(column)],
      stream: (connection, sql) => connection.queryStream(sql),
    };
  },
};
const library = LIBRARIES[LIBRARY]();

function column(of) {
  const name = typeof of?.name === "function" ? of.name() : of?.name;
  return of && [name, of.columnType, of.columnLength, of.flags, of.characterSet ?? of.collation?.index, of.scale ?? of.decimals];
}

function say(...values) {
  const options = { depth: 9, breakLength: Infinity, compact: true, maxArrayLength: null, maxStringLength: 200, sorted: true };
  console.log(values.map((value) => (typeof value === "string" ? value : inspect(value, options))).join(" "));
}

/** Runs something; says what came, also if that is an error. */
async function told(what, run) {
  say(">", what.slice(0, 100));
  try {
    say(...library.columns(await run()));
  } catch (error) {
    say(error.name, error.errno, error.code, error.sqlState, error.sqlMessage ?? error.message);
  }
}

const query = (connection, sql, values) => told(sql, () => connection.query(sql, values));
const execute = (connection, sql, values) => told(`prepared: ${sql}`, () => connection.execute(sql, values));

async function types(connection) {
  await query(
    connection,
    `CREATE TABLE v (id INT AUTO_INCREMENT PRIMARY KEY, big BIGINT, most BIGINT UNSIGNED, n DECIMAL(30, 5), f DOUBLE,
     day DATE, at DATETIME(6), stamp TIMESTAMP NULL, t TIME(3), y YEAR, b BLOB, j JSON, s TEXT, e ENUM('a', 'ü'), bits BIT(9))`,
  );
  const day = new Date(Date.UTC(2024, 1, 29, 23, 59, 58, 123));
  const all = [-(2n ** 63n), 2n ** 64n - 1n, "-1234567890123456789012345.12345", 0.1, "2024-02-29", day, day, "-12:34:56.789"];
  const more = [1999, Buffer.from([0, 255, 39, 92]), '{"a": [1, null, "ü"]}', "Grüße 🚢 '\\", "ü", Buffer.from([1, 170])];
  const names = "big, most, n, f, day, at, stamp, t, y, b, j, s, e, bits";
  const insert = `INSERT INTO v (${names}) VALUES (${Array(14).fill("?")})`;
  const nothing = Array(14).fill(null);
  for (const run of [query, execute]) {
    // mysql2 knows no BigInt in prepared statements of its own.
    const values = [...all, ...more].map((value) => (typeof value === "bigint" ? String(value) : value));
    await run(connection, insert, values);
    await run(connection, insert, nothing);
    await run(connection, "SELECT * FROM v ORDER BY id");
    await run(connection, "SELECT id, s FROM v WHERE big = ? ORDER BY id", [String(all[0])]);
    await run(connection, "UPDATE v SET f = f + 1 WHERE f IS NOT NULL");
    await run(connection, "INSERT INTO v (id) VALUES (1)");
    await run(connection, "SELECT nonsense");
    await run(connection, "SELECT * FROM nowhere WHERE a = ?", [1]);
  }
  for (let id = 0; id < 5; id++) {
    await execute(connection, "SELECT id, at FROM v WHERE id > ? ORDER BY id", [id]);
  }
}

async function several(connection) {
  await query(connection, "SELECT 1; DO 0; SELECT 2 AS two, 'zwei'; SELECT id FROM v WHERE id < 3");
  await query(connection, "SELECT 1; SELECT nonsense; SELECT 3");
  await query(connection, "CREATE PROCEDURE p (a INT) BEGIN SELECT a; SELECT a + 1, 'two'; END");
  await query(connection, "CALL p(?)", [20]);
  await execute(connection, "CALL p(?)", [21]);
  // One library sends them one behind the other, without waiting.
  const found = Array.from({ length: 200 }, (_, at) => {
    const [sql, values] = at % 7 ? ["SELECT ? + 1 AS n", [at]] : ["UPDATE v SET f = ? WHERE id = 1", [at]];
    return at % 2 ? connection.query(sql, values) : connection.execute(sql, values);
  });
  say((await Promise.all(found)).map((one) => library.columns(one)[0]));
}

async function transactions(connection) {
  const other = await library.connect({ database: "js" });
  const count = `SELECT ${NEWEST} COUNT(*) FROM v`;
  for (const end of ["rollback", "commit"]) {
    await connection.beginTransaction();
    await query(connection, "INSERT INTO v (s) VALUES (?)", [end]);
    await query(connection, "SELECT COUNT(*) FROM v");
    await query(other, count);
    await connection[end]();
    await query(other, count);
  }
  await query(other, "SET innodb_lock_wait_timeout = 1");
  await connection.beginTransaction();
  await query(connection, "SELECT id FROM v WHERE id = 1 FOR UPDATE");
  await query(other, "DELETE FROM v WHERE id = 1");
  await connection.rollback();
  await other.end();
}

async function streams(connection) {
  await query(connection, "CREATE TABLE r (id INT PRIMARY KEY, t VARCHAR(200))");
  const rows = Array.from({ length: 1000 }, (_, id) => [id, `row ${id}`.padEnd(id % 200)]);
  await connection.beginTransaction();
  if (connection.batch) {
    await told("batch", () => connection.batch("INSERT INTO r VALUES (?, ?)", rows));
  } else {
    await told("values", () => connection.query("INSERT INTO r VALUES ?", [rows]));
  }
  await connection.commit();
  await query(connection, "INSERT INTO r SELECT r.id + 1000 * (1 + n.id), r.t FROM r JOIN r AS n ON n.id < 19");
  let [count, length] = [0, 0];
  for await (const row of library.stream(connection, "SELECT * FROM r ORDER BY id")) {
    [count, length] = [count + 1, length + row.t.length];
    // Slower than the server.
    if (count % 4000 === 0) await new Promise((later) => setTimeout(later, 20));
  }
  say(count, length);
  await query(connection, "SELECT COUNT(*) FROM r");
}

async function large(connection) {
  await query(connection, "CREATE TABLE l (id INT PRIMARY KEY, b LONGBLOB)");
  const bytes = Buffer.alloc(17 * MIB, "0123456789abcdefg");
  for (const [id, run] of ["query", "execute"].entries()) {
    await told(`large ${run}`, () => connection[run]("INSERT INTO l VALUES (?, ?)", [id, bytes]));
    const [[row]] = library.columns(await connection[run]("SELECT b FROM l WHERE id = ?", [id]));
    say(row.b.length, row.b.equals(bytes));
  }
}

async function files() {
  const connection = await library.connectForFiles();
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "lines-"));
  const name = path.join(folder, "lines.txt");
  fs.writeFileSync(name, Array.from({ length: 30000 }, (_, id) => `${id}\tline ${id}\n`).join(""));
  await query(connection, "CREATE TABLE js.f (id INT PRIMARY KEY, t TEXT)");
  await told("LOAD DATA", () => connection.query(`LOAD DATA LOCAL INFILE '${name}' INTO TABLE js.f`));
  await query(connection, "SELECT COUNT(*), SUM(id), MAX(t) FROM js.f");
  await connection.end();
  fs.rmSync(folder, { recursive: true });
}

/**
 * Whoever gets a connection finds nothing of whoever had it before; one library resets none at MySQL. With more than
 * one connection it would be a matter of chance who finds what.
 */
async function pools() {
  const pool = library.pool({ database: "js", connectionLimit: 1 });
  const found = Array.from({ length: 30 }, async (_, at) => {
    const connection = await pool.getConnection();
    const [[before]] = library.columns(await connection.query("SELECT @mine AS mine, @@sql_mode LIKE '%ANSI%' AS ansi"));
    await connection.query("SET @mine = ?, SESSION sql_mode = 'ANSI'", [at]);
    const [[after]] = library.columns(await connection.query('SELECT @mine AS mine, "id" FROM v LIMIT 1'));
    await connection.release();
    return [before, after];
  });
  say(await Promise.all(found));
  await told("pool", () => pool.query(`SELECT ${NEWEST} COUNT(*) FROM v`));
  await told("pool, prepared", () => pool.execute("SELECT s FROM v WHERE id = ?", [1]));
  await pool.end();
}

async function sessions(connection) {
  await query(connection, "SET @left = 1, time_zone = '+05:00'");
  await connection.reset();
  await query(connection, "SELECT @left, @@time_zone, DATABASE()");
  await execute(connection, "SELECT id FROM v WHERE id = ?", [1]);
  const user = { user: USER, password: LOGIN.password, database: "mysql" };
  // Only one of the libraries can do it at MySQL.
  await told("change user", async () => [await connection.changeUser(user)]);
  await query(connection, "SELECT DATABASE()");
  await told("no such database", () => library.connect({ database: "nowhere" }));
  await connection.ping();
  // In the midst of an answer.
  const gone = await library.connect({ database: "js" });
  gone.on("error", () => {});
  for await (const _ of library.stream(gone, "SELECT r.*, v.s FROM r, v")) break;
  gone.destroy();
}

async function main() {
  const first = await library.connect();
  await query(first, "CREATE DATABASE js CHARACTER SET utf8mb4");
  await first.end();
  const connection = await library.connect({ database: "js" });
  for (const part of [types, several, transactions, streams, large, files, pools, sessions]) {
    say("==", part.name);
    await part(connection);
  }
  await query(connection, "DROP DATABASE js");
  await connection.end();
}

main().catch((error) => {
  console.log(error);
  process.exit(1);
});
