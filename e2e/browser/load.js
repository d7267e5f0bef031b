// Prints the load time of the fleet page: the median of seven loads, each from a blank page.
const {given, inBrowser, signIn} = require('./person');

inBrowser(async open => {
  const page = await open();
  await signIn(page, given.dba);
  const loads = [];
  while (loads.length < 7) {
    await page.goto('about:blank');
    await page.goto('/');
    await page.waitForFunction(() => performance.getEntriesByName('first-contentful-paint').length);
    loads.push(await page.evaluate(() => {
      const [navigation] = performance.getEntriesByType('navigation');
      return {
        'rows': document.querySelectorAll('.fleet tbody tr').length,
        'size, KiB': navigation.encodedBodySize / 1024,
        'first byte, ms': navigation.responseStart,
        'first paint, ms': performance.getEntriesByName('first-contentful-paint')[0].startTime,
        'loaded, ms': navigation.loadEventStart,
      };
    }));
  }
  for (const what in loads[0]) {
    const sorted = loads.map(it => Math.round(it[what])).sort((one, other) => one - other);
    console.log(`${String(sorted[3]).padStart(8)}  page: ${what} (${sorted[0]} to ${sorted[6]})`);
  }
});
