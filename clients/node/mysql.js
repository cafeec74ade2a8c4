// Subclasses of mysql2's connections and pools. The promise API, Knex and Sequelize all call the methods here.
'use strict';

const { AsyncResource } = require('node:async_hooks');
const { Session, hint } = require('./router');
const { takesHint } = require('./statements');
const { UNKNOWN } = require('./timestamp');

/** @import { Callback } from './router' */
/** @typedef {(Base: any) => any} Mixin */

const CLIENT_QUERY_ATTRIBUTES = 1 << 27;

/** @type {WeakMap<object, Session>} */
const sessions = new WeakMap();
/** @type {WeakMap<object, any>} */
const subclasses = new WeakMap();

/** @param {any} sql */
const optionsOf = (sql) => (typeof sql === 'object' ? { ...sql, sql: sql.sql, values: sql.values } : { sql });

/** @type {Mixin} */
const withTokens = (Base) =>
  class extends Base {
    /** @type {(sql: any, values?: any, callback?: Callback) => any} */
    query(sql, values, callback) {
      // A pool passes a command that it has created.
      const command = typeof sql.once === 'function' ? sql : Base.createQuery(sql, values, callback, this.config);
      const [session, text] = [this.plimsollSession(), String(command.sql)];
      if (takesHint(text)) command.sql = hint(session.token()) + text;
      command.onResult = session.begin(text, command.onResult?.bind(command));
      return super.query(command);
    }

    /** @type {(sql: any, values?: any, callback?: Callback) => any} */
    execute(sql, values, callback) {
      if (typeof values === 'function') [values, callback] = [undefined, values];
      const [session, options] = [this.plimsollSession(), optionsOf(sql)];
      const text = String(options.sql);
      const token = takesHint(text) && session.token();
      if (token && this.config.clientFlags & this.serverCapabilityFlags & CLIENT_QUERY_ATTRIBUTES) {
        options.attributes = { ...options.attributes, plimsoll_request_token: token };
      } else if (token) {
        // Real tokens in the text would fill the statement cache.
        options.sql = hint(token === 'none' ? token : UNKNOWN) + text;
      }
      return super.execute(options, values, session.begin(text, callback));
    }

    /** @param {any} sql */
    unprepare(sql) {
      const options = optionsOf(sql);
      const texts = ['', 'none', UNKNOWN].map((token) => hint(token) + options.sql);
      return texts.map((text) => super.unprepare({ ...options, sql: text })).find(Boolean);
    }

    plimsollSession() {
      const session = sessions.get(this) ?? new Session((options, callback) => super.query(options, callback));
      sessions.set(this, session);
      return session;
    }
  };

/** @type {Mixin} */
const withTokenConnections = (Base) =>
  class extends Base {
    /** @param {Callback} callback */
    getConnection(callback) {
      // A pool calls a waiting request in the context of the one that has released the connection.
      const own = AsyncResource.bind(callback);
      super.getConnection(/** @type {Callback} */ (error, one) => own(error, one && extend(one, withTokens)));
    }
  };

/**
 * Makes this one object an instance of a subclass, because mysql2 has no option for the class of a pool's connections.
 * @type {(object: any, mixin: Mixin) => any}
 */
function extend(object, mixin) {
  const Subclass = subclasses.get(object.constructor) ?? mixin(object.constructor);
  subclasses.set(object.constructor, Subclass).set(Subclass, Subclass);
  return Object.setPrototypeOf(object, Subclass.prototype);
}

/** @param {any} pool With callbacks or promises. */
const instrument = (pool) => extend(pool.pool ?? pool, withTokenConnections);

/**
 * Call this before a read with the result of `prepare`. A session never reads older data than it has already read.
 * @param {{ query(sql: string): Promise<unknown> }} connection
 */
async function waitForToken(connection) {
  await connection.query('SELECT 1');
}

module.exports = { instrument, waitForToken, withTokens };
