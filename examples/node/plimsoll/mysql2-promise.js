// The mysql2/promise module, with connections that send and record tokens.
'use strict';

const { createConnectionPromise: createConnection, createPoolPromise: createPool, createPoolCluster } = require('./mysql2');

/** @type {object} */
module.exports = { ...require('mysql2/promise'), createConnection, createPool, createPoolCluster };
