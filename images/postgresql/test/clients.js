// Stock connection pools with default options, for the end-to-end test clients_resume.
const {Pool} = require('pg');
const login = {user: binding('username'), password: binding('password'), database: 'app'};
const ssl = {checkServerIdentity: () => {}}; // the certificate does not name the test's Service
const quiet = client => client.on('error', () => {});

function query(host, statement) {
  const pool = quiet(new Pool({host, ssl, ...login})).on('connect', quiet);
  repeat(host, async () => {
    const client = await pool.connect();
    await client.query(statement).finally(() => client.release());
  });
}
for (const host of writeServices)
  query(host, `create table if not exists ${host} (n int); insert into ${host} values (1)`);
query(readService, 'select 1');
