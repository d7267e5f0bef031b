// Prints the load time of the console's lists: the median of seven loads, each from a blank page.
const {given, inBrowser, inspect, signIn} = require('./person');

async function measure(page, path) {
  await page.goto('about:blank');
  await page.goto(path);
  await page.waitForFunction(() => performance.getEntriesByName('first-contentful-paint').length);
  return page.evaluate(() => {
    const [navigation] = performance.getEntriesByType('navigation');
    return {
      'size, KiB': navigation.encodedBodySize / 1024,
      'first byte, ms': navigation.responseStart,
      'first paint, ms': performance.getEntriesByName('first-contentful-paint')[0].startTime,
      'loaded, ms': navigation.loadEventStart,
    };
  });
}

inBrowser(async open => {
  const page = await open();
  await signIn(page, given.dba);
  for (const [name, path] of [['attention', '/'], ['databases', '/databases']]) {
    const loads = [];
    while (loads.length < 7) loads.push(await measure(page, path));
    for (const what in loads[0]) {
      const sorted = loads.map(it => Math.round(it[what])).sort((one, other) => one - other);
      console.log(`${String(sorted[3]).padStart(8)}  ${name}: ${what} (${sorted[0]} to ${sorted[6]})`);
    }
    await inspect(page, name);
  }
});
