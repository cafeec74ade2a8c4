// Compares the package's pg client with the stock one. The argument is the primary's URL.
'use strict';

const assert = require('node:assert/strict');
const plimsoll = require('plimsoll');

const rows = (result) => result.then(({ rows }) => rows, (error) => error.code ?? error.message);
const inTurn = (...queries) => (client) => Promise.all(queries.map((query) => rows(client.query(query))));

const CASES = {
  reusedArguments(client) {
    const query = { text: 'SELECT $1::int', values: [] };
    const send = (value) => rows(client.query(Object.assign(query, { values: [value] })));
    return Promise.all([1, 2, 3].map(send));
  },
  nameWithoutText: inTurn({ name: 'one', text: 'SELECT 1' }, 'BEGIN', { name: 'one' }),
  settings: inTurn("SET TIME ZONE 'Asia/Tokyo'", "SELECT '2020-01-01Z'::timestamptz::text"),
  temporaryTable: inTurn('CREATE TEMP TABLE gate AS SELECT 7 AS n', 'SELECT n FROM gate'),
  sequence: inTurn('SELECT last_value FROM gate_n_seq'),
  failedTransaction: inTurn('BEGIN', 'SELECT nothing', 'SELECT 1', 'ROLLBACK', 'SELECT 1'),
  timeoutInQueue: inTurn('SELECT pg_sleep(0.2)', { text: 'CREATE TEMP TABLE a ()', query_timeout: 1 }, 'TABLE a'),
  async submittedAtOnce(client, { Query }) {
    const query = new Query('SELECT 1');
    let submitted = false;
    query.submit = (connection) => ((submitted = true), Query.prototype.submit.call(query, connection));
    client.query(query);
    return [submitted, await rows(client.query('SELECT 2'))];
  },
};

async function main() {
  for (const [name, run] of Object.entries(CASES)) {
    const results = [];
    for (const pg of [require('pg'), await import(require.resolve('plimsoll/pg'))]) {
      const client = new pg.Client(process.argv[2]);
      await client.connect();
      results.push(await plimsoll.scope(null, () => run(client, pg)));
      await client.end();
    }
    assert.deepEqual({ [name]: results[1] }, { [name]: results[0] });
  }
}

void main();
