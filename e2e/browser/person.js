// Simulates a user of the console. Elements are located by role and label, as by a screen reader.
const assert = require('node:assert/strict');
const {execFileSync} = require('node:child_process');
const axe = require('axe-core');
const {chromium} = require('playwright-core');

const given = JSON.parse(process.env.GIVEN);
const DESK = {width: 1360, height: 800};
const CLIPBOARD = ['clipboard-read', 'clipboard-write'];
const PHONE = {width: 360, height: 900};

async function inBrowser(work) {
  const executablePath = execFileSync('sh', ['-c', 'command -v chromium']).toString().trim();
  const browser = await chromium.launch({executablePath, args: ['--no-proxy-server', '--disable-quic']});
  try {
    await work(() => browser.newPage({ignoreHTTPSErrors: true, viewport: DESK, baseURL: given.console, permissions: CLIPBOARD}));
  } catch (error) {
    console.error(error.stack);
    process.exitCode = 1;
  } finally {
    await browser.close();
  }
}

// Signs in with a token, or with the address that `kubectl backlot ui` printed.
async function signIn(page, token) {
  page.on('request', request => assert.equal(new URL(request.url()).origin, given.console, 'a foreign host'));
  page.on('pageerror', error => assert.fail(error));
  if (token.startsWith('http')) return page.goto(token);
  await page.goto('/');
  await page.getByLabel('Token').fill(token);
  await press(page, 'button', 'Sign in');
}

// Goes to a link or button with the Tab key, presses Enter, and waits for the next page.
async function press(page, role, name) {
  const target = page.getByRole(role, {name, exact: true}).first();
  for (let keys = 0; !await target.evaluate(it => it === document.activeElement); keys++) {
    assert.ok(keys < 200, `${name} is not reached by keyboard`);
    await page.keyboard.press('Tab');
  }
  await Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')]);
}

async function reads(page, pattern) {
  const text = await page.getByRole('main').innerText();
  assert.ok(pattern.test(text), `${page.url()} does not match ${pattern}:\n${text}`);
}

// Waits until the page shows `pattern` without being reloaded.
async function waitsFor(page, pattern, seconds = 300) {
  const main = page.getByRole('main');
  for (let waited = 0; waited < seconds && !pattern.test(await main.innerText()); waited++) {
    if (waited % 60 === 59) console.log(`waiting for ${pattern}`);
    await page.waitForTimeout(1000);
  }
  await reads(page, pattern);
}

async function fill(page, values) {
  for (const [label, text] of Object.entries(values)) {
    const field = page.getByLabel(label, {exact: true});
    await (await field.evaluate(it => it.tagName) === 'SELECT' ? field.selectOption(text) : field.fill(text));
  }
}

async function expand(page, summary) {
  await page.locator('summary', {hasText: summary}).press('Enter');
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

module.exports = {expand, fill, given, inBrowser, inspect, press, reads, signIn, waitsFor};
