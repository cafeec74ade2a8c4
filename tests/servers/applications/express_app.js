// An Express application. Its argument is driver, knex or sequelize. checks.py describes its routes.
'use strict';

const { URL: url, SNIPPET: snippet } = process.env;
const isPostgres = url.startsWith('postgresql');
const app = require('express')();

/** What the manual's snippet calls `name`. */
function fromManual(name, given = {}) {
  const names = { require, app, url, ...given };
  return snippet && new Function(...Object.keys(names), `${snippet}\nreturn ${name};`)(...Object.values(names));
}

const stockPool = () =>
  isPostgres ? new (require('pg').Pool)({ connectionString: url }) : require('mysql2/promise').createPool(url);

function driver(pool = fromManual('pool') || stockPool()) {
  const run = async (sql, name, at = pool) => {
    if (isPostgres) return at.query(sql.replace('?', '$1'), [name]);
    const [rows] = await at.execute(sql, [name]);
    return { rows, rowCount: rows.affectedRows };
  };
  return {
    insert: (name, at) => run('INSERT INTO item VALUES (?)', name, at),
    touch: async (name, at) => (await run('UPDATE item SET name = name WHERE name = ?', name, at)).rowCount,
    find: async (name, at) => (await run('SELECT port FROM located WHERE name = ?', name, at)).rows,
    async transaction(work) {
      const connection = await (isPostgres ? pool.connect() : pool.getConnection());
      try {
        await connection.query('BEGIN');
        await work(connection);
        await connection.query('COMMIT');
      } catch (error) {
        await connection.query('ROLLBACK');
        throw error;
      } finally {
        connection.release();
      }
    },
  };
}

function knex() {
  const knex = require('knex');
  const db = fromManual('db', { knex }) || knex({ client: isPostgres ? 'pg' : 'mysql2', connection: url });
  return {
    insert: (name, at = db) => at('item').insert({ name }),
    touch: (name, at = db) => at('item').where({ name }).update({ name }),
    find: (name, at = db) => at('located').where({ name }),
    transaction: (work) => db.transaction(work),
  };
}

function sequelize() {
  const { Sequelize } = require('sequelize');
  const db = fromManual('db', { Sequelize }) || new Sequelize(url);
  db.options.logging = false;
  const [key, options] = [{ type: Sequelize.STRING, primaryKey: true }, { freezeTableName: true, timestamps: false }];
  const Item = db.define('item', { name: key }, options);
  const Located = db.define('located', { name: key, port: Sequelize.INTEGER }, options);
  return {
    insert: (name, transaction) => Item.create({ name }, { transaction }),
    touch: async (name, transaction) => (await Item.update({ name }, { where: { name }, transaction }))[0],
    find: (name, transaction) => Located.findAll({ where: { name }, transaction }),
    transaction: (work) => db.transaction(work),
  };
}

const store = { driver, knex, sequelize }[process.argv[2]]();
const routes = {
  read: async (name) => (await store.find(name)).map((row) => row.port),
  plain: async (name) => void (await store.insert(name)),
  transaction: async (name) => void (await store.transaction((at) => store.insert(name, at))),
  late: (name) => void setImmediate(routes.plain, name),
  async unseen(name) {
    const pool = stockPool();
    await driver(pool).insert(name);
    await pool.end();
  },
  mixed: (name) => routes.plain(`${name}-seen`).then(() => routes.unseen(name)),
  async semantics(name) {
    const seen = [];
    await store.transaction(async (at) => {
      await store.insert(name, at);
      seen.push((await store.find(name, at)).length, (await store.find(name)).length, await store.touch(name, at));
    });
    const failing = store.transaction((at) => store.insert(`${name}-undone`, at).then(() => store.insert(name, at)));
    await failing.catch((error) => seen.push(`${error.name} ${error.code} ${error.message.replaceAll(name, '')}`));
    return [...seen, (await store.find(`${name}-undone`)).length];
  },
};
app.all('/:route/:name', async ({ params }, response) => response.json((await routes[params.route](params.name)) ?? null));

const server = app.listen(0, '127.0.0.1', () => console.log(String(server.address().port)));
