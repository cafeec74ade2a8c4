// The pg module, with clients that follow the primary and read from standbys.
'use strict';

const { AsyncResource } = require('node:async_hooks');
const pg = require('pg');

/** @type {typeof pg.Client} */
const Client = /** @type {any} */ (require('./pg-client').Client);

/** @type {typeof pg.Pool} */
const Pool = class extends pg.Pool {
  /** @param {pg.PoolConfig} [config] */
  constructor(config) {
    super({ ...config, Client });
  }

  /** @type {(callback?: any) => any} */
  connect(callback) {
    // A pool calls a waiting request in the context of the one that has released the client.
    return super.connect(callback && AsyncResource.bind(callback));
  }
};

// Node finds the named exports of an ES import only in an object literal.
const { Connection, DatabaseError, Query, Result, TypeOverrides, defaults, escapeIdentifier, escapeLiteral, types } = pg;
module.exports = {
  Client, Connection, DatabaseError, Pool, Query, Result, TypeOverrides, defaults, escapeIdentifier, escapeLiteral, types,
};
