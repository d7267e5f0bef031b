// The journeys of e2e/tests/console. `given.journey` selects one. No journey reloads a page to see
// progress.
const assert = require('node:assert/strict');
const fs = require('node:fs');
const {expand, fill, given, inBrowser, inspect, press, reads, signIn, waitsFor} = require('./person');

const path = name => `/databases/local/${given.namespace}/${name}`;
const isReady = name => new RegExp(`/${name}\\s+Ready\\s`);

async function has(page, role, name) {
  return await page.getByRole(role, {name, exact: true}).count() > 0;
}

async function copy(page, what) {
  await page.getByRole('button', {name: `Copy ${what}`, exact: true}).click();
  return page.evaluate(() => navigator.clipboard.readText());
}

// Checks that the plan has YAML of this kind, and applies it. A destructive plan needs the name.
async function apply(page, kind, name) {
  assert.match(await page.getByLabel('YAML', {exact: true}).textContent(), new RegExp(`^kind: ${kind}$`, 'm'));
  if (name) {
    await press(page, 'button', 'Apply this plan');
    await reads(page, /to confirm\. Nothing was changed/);
    await fill(page, {[`Type ${name} to confirm`]: name});
  }
  await press(page, 'button', 'Apply this plan');
  assert.ok(!await has(page, 'button', 'Apply this plan'), await page.getByRole('main').innerText());
}

// Checks that the plan on `page` shows its YAML but cannot be applied, even with a forged request.
async function isDenied(page, name) {
  await reads(page, /apiVersion: backlot.dev.*You cannot apply this change here: .*forbidden/s);
  assert.ok(!await has(page, 'button', 'Apply this plan'), page.url());
  const forged = await page.getByRole('form', {name: 'Plan'}).evaluate(async (form, name) => {
    const body = new URLSearchParams([...new FormData(form), ['apply', 'yes'], ['confirm', name]]);
    return (await fetch(location.href, {method: 'POST', body})).status;
  }, name);
  assert.equal(forged, 403, page.url());
}

// Opens the change that `page` shows as a user with the role `view`, who must be denied.
async function isDeniedToViewer(page, name, completeForm = async () => {}) {
  const viewer = await page.context().browser().newPage();
  await viewer.goto(given.viewerSignIn);
  const {pathname, search} = new URL(page.url());
  await viewer.goto(new URL(pathname + search, given.viewerSignIn).href);
  await completeForm(viewer);
  await isDenied(viewer, name);
  await viewer.close();
}

async function openCreation(page, name) {
  await press(page, 'link', 'New database');
  await fill(page, {Namespace: given.namespace, Name: name});
  await press(page, 'button', 'Choose an engine');
  await inspect(page, 'engines');
  await press(page, 'link', given.class);
}

async function backUp(page) {
  await press(page, 'link', 'Back up');
  await apply(page, 'DatabaseBackup');
  const [newest] = (await page.getByRole('table', {name: 'Backups'}).innerText()).match(/orders-backup-\S+/);
  await waitsFor(page, new RegExp(`${newest}\\s+Complete`));
}

async function addAccount(page) {
  await press(page, 'link', 'Add account');
  await fill(page, {Name: 'reports', Object: given.grant.name});
  await page.getByRole('radio', {name: `${given.grant.access} ${given.grant.kind}`}).check();
  await press(page, 'button', 'Show plan');
  await inspect(page, 'account');
  await apply(page, 'DatabaseAccount');
  await waitsFor(page, /reports\s+Ready/);
  await press(page, 'button', 'Show reports-account');
  assert.ok(await copy(page, 'password'));
}

async function acknowledgeClientRestart(page) {
  if (await has(page, 'checkbox', 'I will restart the applications afterwards')) await page.getByRole('checkbox').check();
}

const journeys = {
  async create(page) {
    await openCreation(page, 'orders');
    await page.getByRole('radio', {name: 'replicated'}).check();
    assert.ok(await page.getByRole('radio', {name: `Back up to ${given.namespace}`}).isChecked());
    await inspect(page, 'create');
    await press(page, 'button', 'Show plan');
    await reads(page, /orders will be created.*add\s+orders-/s);
    await expand(page, 'YAML');
    fs.writeFileSync(`${given.folder}/orders.yaml`, await copy(page, 'YAML'));
    await inspect(page, 'create-plan');
    await apply(page, 'Database');
    await waitsFor(page, isReady('orders'), 600);
    await waitsFor(page, /Last backup\s+\d+[sm] ago/);

    await press(page, 'link', 'Connect');
    const [host, port] = [await copy(page, 'Host'), await copy(page, 'Port')];
    if (await has(page, 'region', 'client example')) {
      fs.writeFileSync(`${given.folder}/example.sh`, await copy(page, 'client example'));
    }
    await inspect(page, 'connect');
    await press(page, 'button', 'Show credentials');
    assert.ok((await copy(page, 'host')).startsWith(host));
    assert.equal(await copy(page, 'port'), port);
    await inspect(page, 'credentials');
    await press(page, 'link', 'Hide credentials');
    if (given.grant) await addAccount(page);
  },

  async inspect(page) {
    await reads(page, /The version is outdated.*\/orders/s);
    await press(page, 'link', `${given.namespace}/orders`);
    await waitsFor(page, new RegExp(`Zone .*( Ready\\s.*Memory\\s+\\S+ of .*Node\\s+node-.*){${given.members}}`, 's'));
    if (given.canSwitchOver) await reads(page, /leader Ready/);
    await inspect(page, 'database');
    await press(page, 'link', 'Logs');
    await fill(page, {'Lines that contain': 'no such text'});
    await page.waitForTimeout(4000);
    await press(page, 'button', 'Show');
    await reads(page, /no matching lines/);
    await press(page, 'link', 'Logs');
    await reads(page, /\dZ (agent|engine) /);
    await inspect(page, 'logs');
    await press(page, 'link', 'Events');
    await reads(page, /Normal\s+orders/);
    await inspect(page, 'events');
    await press(page, 'link', 'Metrics');
    await waitsFor(page, /CPU cores.*Memory usage.*orders-\d+\s*[\d.]+[MG]i.*Disk usage/s);
    await page.waitForTimeout(11000);
    assert.equal(await page.locator('figure canvas').count(), 3 + given.panels);
    await inspect(page, 'metrics');
  },

  async operate(page) {
    await page.goto(path('orders'));
    if (given.canSwitchOver) {
      await press(page, 'link', 'Switch over');
      const [follower] = await page.getByLabel('New leader').selectOption({index: 1});
      await press(page, 'button', 'Show plan');
      await apply(page, 'DatabaseOperation');
      await waitsFor(page, new RegExp(`orders-switchover-\\S+\\s+Complete.*${follower} leader`, 's'));
    }
    await press(page, 'link', 'Restart');
    await apply(page, 'DatabaseOperation');
    await waitsFor(page, /orders-restart-\S+\s+In progress/);
    await waitsFor(page, /orders-restart-\S+\s+Complete/, 900);
    await waitsFor(page, isReady('orders'));

    await press(page, 'link', 'Restart');
    await apply(page, 'DatabaseOperation');
    await press(page, 'link', 'Cancel');
    await isDeniedToViewer(page, 'orders');
    await apply(page, 'DatabaseOperation');
    await waitsFor(page, /orders-restart-\S+\s+Failed\s+\S+\s+cancelled/);
    await waitsFor(page, isReady('orders'));

    await press(page, 'link', 'Edit');
    await fill(page, {Storage: '3Gi'});
    await press(page, 'button', 'Show plan');
    await apply(page, 'Database');
    await press(page, 'link', 'Stop');
    await apply(page, 'Database', 'orders');
    await waitsFor(page, /\/orders\s+Stopped\s/);
    await press(page, 'link', 'Start');
    await isDeniedToViewer(page, 'orders');
    await apply(page, 'Database');
    await waitsFor(page, isReady('orders'), 600);
  },

  async clone(page) {
    await page.goto(path('orders'));
    await backUp(page);
    await press(page, 'link', 'Clone');
    await press(page, 'button', 'Show plan');
    await apply(page, 'Database');
    await waitsFor(page, /Restored\s+True/, 900);
    await waitsFor(page, isReady('orders-clone'));
  },

  async restore(page) {
    await page.goto(`${path('orders')}/backups`);
    await inspect(page, 'backups');
    const hasLog = /Point-in-time recovery\s+Enabled/.test(await page.getByRole('main').innerText());
    // A click on the timeline selects a moment, or a backup if there is no log.
    const point = page.locator(hasLog ? '.timeline rect' : '.timeline circle').first();
    const {width} = await point.boundingBox();
    await Promise.all([page.waitForEvent('load'), point.click({position: {x: width * (hasLog ? 0.98 : 0.5), y: 7}})]);
    assert.ok(await page.getByLabel(hasLog ? 'Time in UTC' : 'Backup', {exact: true}).inputValue());
    await fill(page, {'Time in UTC': '2020-01-01T00:00', Backup: ''});
    await press(page, 'button', 'Show plan');
    await reads(page, /outside the recovery window/);
    // Chromium omits the seconds if they are zero.
    const time = {'Time in UTC': given.moment.replace(/:00$/, '')};
    await fill(page, time);
    await press(page, 'button', 'Show plan');
    await apply(page, 'Database');
    await waitsFor(page, /Restored\s+True/, 900);

    await page.goto(`${path('orders')}/backups`);
    await press(page, 'link', 'Restore in place');
    await fill(page, time);
    await acknowledgeClientRestart(page);
    await press(page, 'button', 'Show plan');
    await inspect(page, 'restore');
    await apply(page, 'DatabaseOperation', 'orders');
    await waitsFor(page, /orders-restore-\S+\s+Complete/, 900);
    await waitsFor(page, isReady('orders'));
  },

  async import(page) {
    await openCreation(page, 'imported');
    await expand(page, 'Import an existing database');
    await fill(page, {'Source Database': 'orders'});
    await press(page, 'button', 'Show plan');
    await apply(page, 'Database');
    await waitsFor(page, /Start the import/, 600);
    await inspect(page, 'import');
    await press(page, 'link', 'Start the import');
    await isDeniedToViewer(page, 'imported');
    await apply(page, 'Database');
    await waitsFor(page, /Cut over/, 600);
    await press(page, 'link', 'Cut over');
    const finish = async it => {
      await it.getByRole('radio', {name: 'Finish the cutover'}).check();
      await press(it, 'button', 'Show plan');
    };
    await isDeniedToViewer(page, 'imported', finish);
    await finish(page);
    await apply(page, 'DatabaseOperation', 'imported');
    await waitsFor(page, /imported-cutover-\S+\s+Complete/, 600);
    await waitsFor(page, isReady('imported'));
  },

  async upgrade(page) {
    // An irreversible upgrade needs a verified backup.
    await page.goto(`${path('orders')}/backups`);
    await press(page, 'link', 'Schedule backups');
    await fill(page, {Verification: 'Daily'});
    await press(page, 'button', 'Show plan');
    await apply(page, 'Database');
    await press(page, 'link', 'Overview');
    await waitsFor(page, /Verified restore\s+\d+[sm] ago/, 900);
    await press(page, 'link', 'Upgrade');
    await fill(page, {Version: 'new'});
    await press(page, 'button', 'Show plan');
    await inspect(page, 'upgrade');
    await apply(page, 'Database', await has(page, 'textbox', 'Type orders to confirm') && 'orders');
    const isDone = /UpToDate\s+True/;
    await waitsFor(page, new RegExp(`Review and approve|${isDone.source}`), 900);
    if (await has(page, 'link', 'Review and approve')) {
      await inspect(page, 'pending-plan');
      await press(page, 'link', 'Review and approve');
      await isDeniedToViewer(page, 'orders');
      await apply(page, 'Database', 'orders');
    }
    await waitsFor(page, new RegExp(`${isReady('orders').source}.*${isDone.source}`, 's'), 900);
  },

  async delete(page) {
    await page.goto(path(given.name));
    await press(page, 'link', 'Delete');
    await reads(page, /volumes and credentials are retained/);
    await apply(page, 'Database', given.name);
    await reads(page, /^Databases/);
  },

  async operatorIsDown(page) {
    await waitsFor(page, /The operator is down.*The status is not current.*kubectl describe pods/s, 120);
    await inspect(page, 'operator-down');
    await press(page, 'link', `${given.namespace}/orders`);
    await reads(page, /Unknown the operator is down/);
  },

  // Has the role `view`: sees the database, gets the YAML of every change, and can apply none.
  async viewer(page) {
    await press(page, 'link', `${given.namespace}/orders`);
    await reads(page, / Ready\s.*requires the permission pods\/exec/s);
    const copyName = {'Name of the new database': 'intruder'};
    const changes = {
      'edit': {Members: String(given.members + 2)}, 'upgrade': {}, 'clone': copyName, 'restore': copyName,
      'restore-in-place': {}, 'schedule-backups': {}, 'back-up': null, 'restart': null, 'stop': null, 'delete': null,
      ...given.canSwitchOver && {'switch-over': {}},
      ...given.grant && {'add-account': {Name: 'intruder', Object: given.grant.name}},
    };
    for (const [change, values] of Object.entries(changes)) {
      await page.goto(`${path('orders')}/${change}`);
      if (values) {
        await fill(page, values);
        await acknowledgeClientRestart(page);
        await press(page, 'button', 'Show plan');
      }
      await isDenied(page, 'orders');
    }
    await inspect(page, 'denied');
    await openCreation(page, 'intruder');
    await press(page, 'button', 'Show plan');
    await reads(page, /You cannot apply this change here/);
    await page.goto(`${path('orders')}/connect`);
    await press(page, 'button', 'Show credentials');
    await reads(page, /^Forbidden.*cannot get resource "secrets"/s);
  },

  // Has no role.
  async outsider(page) {
    await reads(page, /no databases that you have permission to list/);
    for (const part of ['', '/connect', '/backups', '/logs', '/events', '/metrics.json', '/edit', '/delete']) {
      assert.equal((await page.goto(path('orders') + part)).status(), 403, part);
    }
  },
};

inBrowser(async open => {
  const page = await open();
  await signIn(page, given.token);
  await journeys[given.journey](page);
});
