// Simulates a user of the web UI. Elements are located by role and label, as by a screen reader.
const assert = require('node:assert/strict');
const {execFileSync} = require('node:child_process');
const axe = require('axe-core');
const {chromium} = require('playwright-core');

const given = JSON.parse(process.env.GIVEN);
const DESK = {width: 1360, height: 700};
const PHONE = {width: 360, height: 900};

async function inBrowser(work) {
  const executablePath = execFileSync('sh', ['-c', 'command -v chromium']).toString().trim();
  const browser = await chromium.launch({executablePath, args: ['--no-proxy-server', '--disable-quic']});
  try {
    await work(() => browser.newPage({ignoreHTTPSErrors: true, viewport: DESK, baseURL: given.page}));
  } finally {
    await browser.close();
  }
}

async function signIn(page, token) {
  page.on('request', request => assert.equal(new URL(request.url()).origin, given.page, 'a foreign host'));
  await page.goto('/');
  await page.getByLabel('Token').fill(token);
  await press(page, 'button', 'Sign in');
}

// Goes to a link or button with the Tab key, presses Enter, and waits for the next page.
async function press(page, role, name) {
  const target = page.getByRole(role, {name, exact: true});
  for (let keys = 0; !await target.evaluate(it => it === document.activeElement); keys++) {
    assert.ok(keys < 200, `${name} is not reached by keyboard`);
    await page.keyboard.press('Tab');
  }
  await Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')]);
}

async function reads(page, pattern) {
  assert.match(await page.getByRole('main').innerText(), pattern);
}

async function reloadsUntil(page, pattern) {
  for (let looks = 0; looks < 150 && !pattern.test(await page.getByRole('main').innerText()); looks++) {
    await page.waitForTimeout(2000);
    await page.reload();
  }
  await reads(page, pattern);
}

// Checks for accessibility violations and horizontal overflow, in dark mode on a phone and in light
// mode on a desktop.
async function inspect(page, name) {
  await page.evaluate(axe.source);
  for (const [suffix, colorScheme, size] of [['-phone', 'dark', PHONE], ['', 'light', DESK]]) {
    await page.emulateMedia({colorScheme});
    await page.setViewportSize(size);
    await page.screenshot({path: `${process.env.SCREENSHOTS}/${name}${suffix}.png`});
    const {violations} = await page.evaluate(() => axe.run({preload: false}));
    assert.deepEqual(violations.map(it => `${name}${suffix}: ${it.id}: ${it.nodes[0].html}`), []);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth) <= size.width, `${name}${suffix} is too wide`);
  }
}

module.exports = {given, inBrowser, inspect, press, reads, reloadsUntil, signIn};
