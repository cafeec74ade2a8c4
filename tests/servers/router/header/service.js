// The Express service under test. client.rs describes its requests. Prints its port.
'use strict';

const express = require('express');
const mysql = require('mysql2/promise');
const plimsoll = require('../../../../clients/node');

const pools = new Map();

function poolOf({ pool: name, port, size }) {
  if (!pools.has(name)) {
    const { DB_USER: user, DB_PASSWORD: password } = process.env;
    pools.set(name, mysql.createPool({ host: '127.0.0.1', port, user, password, connectionLimit: size }));
    // The tests need new pools while the service runs. This instruments one.
    plimsoll.middleware(pools.get(name));
  }
  return pools.get(name);
}

async function run(connection, [kind, text, argument]) {
  if (kind === 'fail') throw new Error('the handler fails');
  if (kind === 'call') {
    const headers = { 'Content-Type': 'application/json' };
    const response = await plimsoll.fetch(text, { method: 'POST', headers, body: JSON.stringify(argument) });
    return `${(await response.text()).trim()} ${response.headers.get(plimsoll.HEADER)}`;
  }
  if (kind === 'stream') {
    await plimsoll.waitForToken(connection);
    const [row] = await connection.connection.query(text).stream().toArray();
    return Object.values(row)[0];
  }
  if (!text) return connection[kind === 'begin' ? 'beginTransaction' : kind]().then(() => 'ok');
  try {
    const [result] = await (kind === 'prepared' ? connection.execute(text, [argument]) : connection.query(text));
    return Array.isArray(result) ? Object.values(result.flat()[0])[0] : `changed ${result.affectedRows}`;
  } catch (error) {
    return `error ${error.errno}`;
  }
}

const app = express();
// Reads use POST too.
app.use(plimsoll.middleware({ safeMethods: ['POST'] }));
app.post('/', express.json(), async ({ body }, response) => {
  const pool = poolOf(body);
  const direct = body.steps.length === 1 && body.steps[0][0] !== 'stream';
  const connection = direct ? pool : await pool.getConnection();
  let lines = '';
  const flush = () => {
    if (!response.headersSent) response.writeHead(200, { 'Set-Cookie': 'own=1' });
    response.write(lines);
    lines = '';
  };
  try {
    for (const step of body.steps) {
      if (step[0] === 'flush') flush();
      else lines += `${await run(connection, step)}\n`;
    }
  } finally {
    if (!direct) connection.release();
  }
  flush();
  response.end();
});

const server = app.listen(0, '127.0.0.1', () => console.log(String(server.address().port)));
