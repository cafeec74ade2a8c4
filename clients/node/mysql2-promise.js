// The mysql2/promise module, with connections that send and record tokens.
'use strict';

const mysql2 = require('./mysql2');

const { createConnectionPromise: createConnection, createPoolPromise: createPool, createPoolCluster } = mysql2;

/** @type {object} */
module.exports = { ...require('mysql2/promise'), createConnection, createPool, createPoolCluster };
