// Knex dialects that use this package's drivers: `knex({ client: client('pg'), connection })`.
'use strict';

/**
 * @param {'mysql2' | 'pg'} driver
 * @returns {typeof import('knex').Knex.Client}
 */
function client(driver) {
  const dialect = { mysql2: 'mysql2', pg: 'postgres' }[driver];
  if (!dialect) throw new TypeError(`Plimsoll has no Knex client "${driver}"; use "mysql2" or "pg"`);
  /** @type {typeof import('knex').Knex.Client} */
  const Dialect = require(`knex/lib/dialects/${dialect}`);
  return class extends Dialect {
    _driver() {
      return driver === 'pg' ? require('./pg') : require('./mysql2');
    }

    /** @param {{ _cancelAtStandby?(): boolean }} [connection] */
    async cancelQuery(connection) {
      return connection?._cancelAtStandby?.() || Reflect.apply(super.cancelQuery, this, [connection]);
    }
  };
}

module.exports = { client };
