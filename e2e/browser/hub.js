// User workflows in the hub's console, run against the fleet of e2e/tests/sites_are_one_fleet.
const assert = require('node:assert/strict');
const {expand, fill, given, inBrowser, inspect, press, reads, signIn, waitsFor} = require('./person');

const [key, value] = given.setting;

async function looksAround(page) {
  await reads(page, /4 in total/);
  await reads(page, /west\s+DialIn\s+Connected\s+\w+\s+Running/);
  await press(page, 'link', 'Databases');
  await reads(page, /4 of 4 databases/);
  await inspect(page, 'hub-databases');
  await fill(page, {Site: 'west'});
  await page.getByLabel('No verified backup').check();
  await press(page, 'button', 'Filter');
  await reads(page, /1 of 4 databases/);
  await press(page, 'link', 'Databases');
  await press(page, 'link', 'west/shop/orders');
  await reads(page, /orders-0.*The health of each member cannot be shown/s);
  await inspect(page, 'hub-database');
  await press(page, 'link', 'Events');
  await reads(page, /Normal/);
  await press(page, 'link', 'Connect');
  await reads(page, /orders\.shop\.svc/);
  assert.doesNotMatch(await page.content(), /Show credentials|Delete|Add account/);
  await press(page, 'link', 'Usage');
  await reads(page, /west\/billing/);
  await inspect(page, 'usage');
}

// The namespace billing at the site west lets the hub read its pods and logs.
async function operates(page) {
  await page.goto('/databases/west/shop/orders');
  await press(page, 'link', 'Back up');
  await press(page, 'button', 'Apply this plan');
  await waitsFor(page, /orders-backup-\S+\s+Complete/);
  await page.goto('/databases/west/billing/ledger');
  await press(page, 'link', 'Restart');
  await press(page, 'button', 'Apply this plan');
  await waitsFor(page, /ledger-restart-\S+\s+Complete.*ledger-0 leader Ready/s);
  await press(page, 'link', 'Logs');
  await reads(page, /\dZ (agent|engine) /);
}

async function creates(page) {
  await press(page, 'link', 'New database');
  await fill(page, {Site: 'west', Namespace: 'shop', Name: 'cart'});
  await press(page, 'button', 'Choose an engine');
  await press(page, 'link', given.class);
  await expand(page, 'Custom size');
  await fill(page, {Members: '1', Memory: '1Mi', Storage: '512Mi'});
  await press(page, 'button', 'Show plan');
  await reads(page, /spec.resources.limits.memory: 1Mi refused/);
  await fill(page, {Memory: given.memory});
  await press(page, 'button', 'Show plan');
  await reads(page, /add\s+cart-0/);
  await press(page, 'button', 'Apply this plan');
  await waitsFor(page, /cart\s+Ready/);
}

// east/shop/orders requires manual approval. A second user has its edit form open at the same time.
async function edits(page, colleague) {
  await colleague.goto('/databases/east/shop/orders/edit');
  await page.goto('/databases/east/shop/orders');
  await press(page, 'link', 'Edit');
  await fill(page, {[key]: value});
  await press(page, 'button', 'Show plan');
  await reads(page, /restart\s+orders-\d/);
  await inspect(page, 'plan');
  await press(page, 'button', 'Apply this plan');
  await press(colleague, 'button', 'Show plan');
  await reads(colleague, /modified after you opened the form/);
  await waitsFor(page, /orders\s+Waiting/);
  await press(page, 'link', 'Review and approve');
  await press(page, 'button', 'Apply this plan');
  await waitsFor(page, /orders\s+Ready/);
}

// Presses a button that shows a plan, checks the plan's YAML, and applies it.
async function planAndApply(page, button, yaml) {
  await press(page, 'button', button);
  assert.match(await page.getByLabel('YAML', {exact: true}).textContent(), yaml);
  await press(page, 'button', 'Apply this plan');
}

async function rollsOut(page) {
  await press(page, 'link', 'Rollouts');
  await inspect(page, 'rollouts');
  await press(page, 'link', 'New rollout');
  await fill(page, {Name: 'tuning', Class: given.class, Sites: 'west', Soak: '1s'});
  await press(page, 'button', 'Show plan');
  await reads(page, /must set version, image or config/);
  await inspect(page, 'new-rollout');
  await fill(page, {Settings: `${key}=${value}`});
  await page.getByLabel('Pause after canaries').check();
  await planAndApply(page, 'Show plan', /paused: true/);
  await waitsFor(page, /0\/3 done. Paused/);
  await expand(page, 'Skip databases');
  await page.getByRole('textbox').fill('west/billing');
  await planAndApply(page, 'Skip', /skip:\s+- west\/billing/);
  await planAndApply(page, 'Resume', /kind: DatabaseRollout/);
  await waitsFor(page, /1\/2 done. CanariesDone/);
  await inspect(page, 'rollout');
  await planAndApply(page, 'Promote', /kind: DatabaseRollout/);
  await waitsFor(page, /2\/2 done. RolledOut/);
  await press(page, 'button', 'Roll back');
  await inspect(page, 'rollback');
  await press(page, 'button', 'Apply this plan');
  await reads(page, /Type tuning to confirm the rollback. Nothing was changed/);
}

// The developer can only read the namespace shop at the site west.
async function isKeptToHerOwn(page) {
  await signIn(page, 'guessed');
  await reads(page, /rejected this token/);
  await inspect(page, 'sign-in');
  await signIn(page, given.developer);
  await reads(page, /1 in total/);
  assert.doesNotMatch(await page.content(), /billing|east/);
  for (const path of ['/databases/east/shop/orders', '/databases/west/billing/ledger', '/databases/west/shop/orders/edit', '/databases/west/shop/orders/restart', '/rollouts', '/links']) {
    assert.equal((await page.goto(path)).status(), 403, path);
  }
  await page.goto('/');
  await press(page, 'button', 'Sign out');
  await page.goto('/');
  await reads(page, /^Sign in/);
}

inBrowser(async open => {
  await isKeptToHerOwn(await open());
  const [page, colleague] = [await open(), await open()];
  await signIn(page, given.dba);
  await signIn(colleague, given.dba);
  await looksAround(page);
  await operates(page);
  await creates(page);
  await edits(page, colleague);
  await rollsOut(page);
});
