// Draws the graphs of the Metrics page from metrics.json (src/pages/database/metrics.rs).
'use strict';

const LIVE_INTERVAL_MS = 5000;
const HISTORY_INTERVAL_MS = 30000;
const MAX_LIVE_POINTS = 720;
const HEIGHT = 170;
// From the Okabe-Ito palette, which stays distinguishable with color vision deficiency.
const COLORS = ['#0072b2', '#d55e00', '#009e73', '#cc79a7', '#e69f00', '#56b4e9'];
const DASHES = [[], [8, 4], [2, 3]];
const POWERS_OF_TWO = Array.from({length: 50}, (_, power) => 2 ** power);

const charts = new Map();

function format(value, unit) {
  if (value == null) return '–';
  const [base, prefixes] = unit === 'bytes' ? [1024, ['', 'Ki', 'Mi', 'Gi', 'Ti']] : [1000, ['', 'k', 'M', 'G', 'T']];
  const suffix = {seconds: ' s', milliseconds: ' ms'}[unit];
  const power = suffix ? 0 : Math.max(0, Math.min(4, Math.floor(Math.log(Math.abs(value)) / Math.log(base))));
  return Number((value / base ** power).toPrecision(4)) + (suffix ?? prefixes[power]);
}

// Adds one sample per member to the history. Counters become rates, with a gap after a reset.
function collect(chart, {series, rate}) {
  for (const [member, [[time, value]]] of Object.entries(series)) {
    const previous = chart.samples[member];
    if (previous?.time === time) continue;
    chart.samples[member] = {time, value};
    const perSecond = previous && value >= previous.value ? (value - previous.value) / (time - previous.time) : null;
    const points = chart.series[member] ??= [];
    if (points.push([time, rate ? perSecond : value]) > MAX_LIVE_POINTS) points.shift();
  }
}

function createChart(title) {
  const figure = document.createElement('figure');
  figure.setAttribute('aria-label', title);
  figure.appendChild(document.createElement('figcaption')).textContent = title;
  document.getElementById('charts').appendChild(figure);
  const chart = {figure, series: {}, samples: {}, members: ''};
  new ResizeObserver(() => chart.plot?.setSize({width: figure.clientWidth, height: HEIGHT})).observe(figure);
  return chart;
}

function createPlot(chart, members, unit) {
  const color = name => () => getComputedStyle(document.body).getPropertyValue(name);
  const axis = {stroke: color('--muted'), grid: {stroke: color('--line'), width: 1}, ticks: {show: false}};
  // The legend shows the latest value, unless the pointer is over the graph.
  const value = (plot, pointed, series, index) => format(index == null ? plot.data[series].at(-1) : pointed, unit);
  const time = (plot, pointed, series, index) => {
    const seconds = index == null ? plot.data[0].at(-1) : pointed;
    return seconds ? new Date(seconds * 1000).toLocaleString() : '–';
  };
  return new uPlot({
    width: chart.figure.clientWidth,
    height: HEIGHT,
    scales: {y: {range: (plot, min, max) => [0, max > 0 ? max * 1.1 : 1]}},
    axes: [{...axis, space: 70}, {...axis, size: 62, incrs: unit === 'bytes' ? POWERS_OF_TWO : undefined, values: (plot, ticks) => ticks.map(it => format(it, unit))}],
    series: [{value: time}, ...members.map((label, index) => ({
      label, value, width: 2, stroke: COLORS[index % COLORS.length], dash: DASHES[index % DASHES.length],
    }))],
  }, [], chart.figure);
}

function draw(chart, unit) {
  const members = Object.keys(chart.series).sort();
  chart.figure.classList.toggle('empty', !members.length);
  if (chart.members !== members.join()) {
    chart.plot?.destroy();
    chart.plot = members.length ? createPlot(chart, members, unit) : null;
    chart.members = members.join();
  }
  const values = members.map(it => new Map(chart.series[it]));
  const times = [...new Set(values.flatMap(it => [...it.keys()]))].sort((one, other) => one - other);
  chart.plot?.setData([times, ...values.map(it => times.map(time => it.get(time) ?? null))]);
}

async function update() {
  const note = document.getElementById('source');
  let interval = LIVE_INTERVAL_MS;
  if (!document.hidden) {
    try {
      const data = await (await fetch(`${location.pathname}.json${location.search}`)).json();
      note.textContent = data.note;
      for (const it of data.charts) {
        if (!charts.has(it.title)) charts.set(it.title, createChart(it.title));
        const chart = charts.get(it.title);
        if (data.isLive) collect(chart, it); else chart.series = it.series;
        draw(chart, it.unit);
      }
      interval = data.isLive ? LIVE_INTERVAL_MS : HISTORY_INTERVAL_MS;
    } catch {
      note.textContent = 'The graphs cannot be updated.';
    }
  }
  setTimeout(update, interval);
}

update();
