// User workflows in the web UI, run against the fleet of e2e/tests/sites_are_one_fleet.
const assert = require('node:assert/strict');
const {given, inBrowser, inspect, press, reads, reloadsUntil, signIn} = require('./person');

const [key, value] = given.setting;

async function fill(page, values) {
  for (const [label, text] of Object.entries(values)) {
    const field = page.getByLabel(label, {exact: true});
    await (await field.evaluate(it => it.tagName) === 'SELECT' ? field.selectOption(text) : field.fill(text));
  }
}

async function looksAround(page) {
  await reads(page, /4 of 4 databases/);
  await inspect(page, 'fleet');
  await fill(page, {Site: 'west'});
  await page.getByLabel('No verified backup').check();
  await press(page, 'button', 'Filter');
  await reads(page, /1 of 4 databases/);
  await press(page, 'link', 'Fleet');
  await press(page, 'link', 'west/shop/orders');
  for (const [table, pattern] of [['Members', /orders-0/], ['Backups', /True.*True/s], ['History', /Normal/]]) {
    assert.match(await page.getByRole('table', {name: table}).innerText(), pattern);
  }
  await inspect(page, 'database');
  await press(page, 'link', 'Usage');
  await reads(page, /west\/billing/);
  await inspect(page, 'usage');
}

async function creates(page) {
  await press(page, 'link', 'New database');
  await fill(page, {Site: 'west', Namespace: 'shop', Name: 'cart'});
  await press(page, 'button', 'Show classes');
  await inspect(page, 'classes');
  await press(page, 'link', given.class);
  await fill(page, {Members: '1', Memory: '1Mi', Storage: '512Mi'});
  await press(page, 'button', 'Show plan');
  await reads(page, /spec.resources.limits.memory: 1Mi refused/);
  await fill(page, {Memory: given.memory});
  await press(page, 'button', 'Show plan');
  await reads(page, /add\s+cart-0/);
  await press(page, 'button', 'Apply this plan');
  await reloadsUntil(page, /cart\s+Ready/);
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
  await reloadsUntil(page, /orders\s+Waiting/);
  await press(page, 'button', 'Approve');
  await reloadsUntil(page, /orders\s+Ready/);
}

async function rollsOut(page) {
  await press(page, 'link', 'Rollouts');
  await inspect(page, 'rollouts');
  await press(page, 'link', 'New rollout');
  await fill(page, {Name: 'tuning', Class: given.class, Sites: 'west', Soak: '1s'});
  await press(page, 'button', 'Create');
  await reads(page, /must set version, image or config/);
  await inspect(page, 'new-rollout');
  await fill(page, {Settings: `${key}=${value}`});
  await page.getByLabel('Pause after canaries').check();
  await press(page, 'button', 'Create');
  await reloadsUntil(page, /0\/3 done. Paused/);
  await page.getByText('Skip databases').press('Enter');
  await page.getByRole('textbox').fill('west/billing');
  await press(page, 'button', 'Skip');
  await press(page, 'button', 'Resume');
  await reloadsUntil(page, /1\/2 done. CanariesDone/);
  await inspect(page, 'rollout');
  await press(page, 'button', 'Promote');
  await reloadsUntil(page, /2\/2 done. RolledOut/);
}

// The developer can only read the namespace shop at the site west.
async function isKeptToHerOwn(page) {
  await signIn(page, 'guessed');
  await reads(page, /rejected this token/);
  await inspect(page, 'sign-in');
  await signIn(page, given.developer);
  await reads(page, /1 of 1 databases/);
  assert.doesNotMatch(await page.content(), /billing|east/);
  for (const path of ['/databases/east/shop/orders', '/databases/west/billing/ledger', '/databases/west/shop/orders/edit', '/rollouts']) {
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
  await creates(page);
  await edits(page, colleague);
  await rollsOut(page);
});
