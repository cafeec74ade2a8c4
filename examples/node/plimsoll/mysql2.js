// The mysql2 module, with connections that send and record tokens.
'use strict';

const mysql2 = require('mysql2');
const { instrument, withTokens } = require('./mysql');

/** @type {any} The declared types lack the constructors. */
const classes = mysql2;
const Connection = withTokens(classes.Connection);

/** @type {typeof mysql2.createConnection} */
const createConnection = (options) => new Connection({ config: new classes.ConnectionConfig(options) });
/** @type {typeof mysql2.createPool} */
const createPool = (options) => instrument(classes.createPool(options));

module.exports = { createConnection, createPool };
Object.setPrototypeOf(module.exports, mysql2);
