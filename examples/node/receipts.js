// The service that shows receipts. Prints its port, then serves until it is stopped.
'use strict';

const express = require('express');
const mysql = require('mysql2/promise');
const plimsoll = require('./plimsoll');

const { DB_HOST: host, DB_PORT: port, DB_USER: user, DB_PASSWORD: password } = process.env;
const pool = mysql.createPool({ host, port: Number(port), user, password, database: 'shop' });

const app = express();
app.use(plimsoll.middleware(pool));

app.get('/receipts/:order', async (request, response) => {
  /** @type {[mysql.RowDataPacket[], unknown]} */
  const [[order]] = await pool.query('SELECT id, item FROM orders WHERE id = ?', [request.params.order]);
  if (order) response.json(order);
  else response.sendStatus(404);
});

const server = app.listen(0, '127.0.0.1', () => {
  console.log(String(/** @type {import('node:net').AddressInfo} */ (server.address()).port));
});
