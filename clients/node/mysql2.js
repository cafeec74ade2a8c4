// The mysql2 module, with connections that send and record tokens.
'use strict';

const { instrument, withTokens } = require('./mysql');

/** @type {any} The declared types lack the constructors. */
const mysql2 = require('mysql2');
const Connection = withTokens(mysql2.Connection);

/** @typedef {string | object} Options */

/** @param {Options} options */
const createConnection = (options) => new Connection({ config: new mysql2.ConnectionConfig(options) });
/** @param {Options} options */
const createPool = (options) => instrument(mysql2.createPool(options));
/** @param {Options} options */
const createPoolPromise = (options) => createPool(options).promise();

/** @param {Options} options */
async function createConnectionPromise(options) {
  const connection = createConnection(options);
  await new Promise((resolve, reject) => connection.once('connect', resolve).once('error', reject));
  return connection.promise();
}

function createPoolCluster() {
  throw new Error('plimsoll/mysql2 has no pool clusters, because a router chooses the server; use createPool');
}

module.exports = {
  ...require('mysql2'),
  connect: createConnection,
  createConnection,
  createConnectionPromise,
  createPool,
  createPoolCluster,
  createPoolClusterPromise: createPoolCluster,
  createPoolPromise,
};
