"use strict";
// Runs the requests of program.rs with Node's `mariadb` and its pool.

const readline = require("node:readline");
const mariadb = require("mariadb");

const { DB_HOST, DB_PORT, DB_USER, DB_PASSWORD, DB_NAME, POOL_SIZE } = process.env;
const LOGIN = { host: DB_HOST, port: Number(DB_PORT), user: DB_USER, password: DB_PASSWORD, database: DB_NAME };
// The defaults, 1 s to connect and 250 ms for a ping, are too short for a busy test machine.
const TIMEOUTS = { connectTimeout: 30000, acquireTimeout: 60000, pingTimeout: 30000 };
const ER_STATEMENT_TIMEOUT = 1969;

const pool = mariadb.createPool({ ...LOGIN, ...TIMEOUTS, connectionLimit: Number(POOL_SIZE) });
const slots = new Map();

function format(result) {
  return Array.isArray(result) ? result.map((row) => Object.values(row).join(",")).join(";") : result.affectedRows;
}

const REQUESTS = {
  async borrow(slot) {
    slot.connection = await pool.getConnection();
  },
  async release(slot) {
    await slot.connection.release();
  },
  query: async (slot, sql) => format(await slot.connection.query(sql)),
  execute: async (slot, sql, ...values) => format(await slot.connection.execute(sql, values)),
  async prepare(slot, sql) {
    slot.statement = await slot.connection.prepare(sql);
  },
  run: async (slot, ...values) => format(await slot.statement.execute(values)),
  async batch(slot, sql, ...values) {
    await slot.connection.batch(sql, values.map((value) => [value]));
  },
  async begin(slot, isolation, access) {
    await slot.connection.query(`SET TRANSACTION ISOLATION LEVEL ${isolation}, ${access}`);
    await slot.connection.beginTransaction();
  },
  async commit(slot) {
    await slot.connection.commit();
  },
  async rollback(slot) {
    await slot.connection.rollback();
  },
  async multi(_slot, sql) {
    const connection = await mariadb.createConnection({ ...LOGIN, ...TIMEOUTS, multipleStatements: true });
    try {
      return (await connection.query(sql)).filter(Array.isArray).map(format).join("|");
    } finally {
      await connection.end();
    }
  },
  async start(slot, sql) {
    slot.outcome = slot.connection.query(sql).then(format, (error) => error);
  },
  async cancel(slot) {
    // Sends KILL on a new connection.
    slot.connection.destroy();
    const outcome = await slot.outcome;
    return outcome instanceof Error ? "cancelled" : outcome;
  },
  async timeout(slot, sql) {
    try {
      return format(await slot.connection.query({ sql, timeout: 200 }));
    } catch (error) {
      if (error.errno === ER_STATEMENT_TIMEOUT) return "timed out";
      throw error;
    }
  },
};

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [request, number, ...values] = line.split("\t");
    if (!slots.has(number)) slots.set(number, {});
    try {
      console.log(`ok ${(await REQUESTS[request](slots.get(number), ...values)) ?? ""}`);
    } catch (error) {
      console.log(`error ${error.errno ?? 0} ${error.message.replaceAll("\n", " ")}`);
    }
  }
  process.exit(0);
}

main();
