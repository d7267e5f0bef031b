// Keeps the element #live current without a reload, and makes the Copy buttons work.
'use strict';

const TIMEOUT_MS = 20000;

// Shows why the page is no longer current, or hides that notice.
function reportOutdated(reason, since) {
  const notice = document.getElementById('outdated');
  notice.hidden = !reason;
  notice.textContent = reason ? `This page shows the state at ${since.toLocaleTimeString()}. ${reason}` : '';
}

async function fetchLivePart() {
  const response = await fetch(location.href, {signal: AbortSignal.timeout(TIMEOUT_MS)})
    .catch(() => { throw new Error('The console is not responding.'); });
  if (response.redirected) throw new Error('Your session has ended. Reload the page to sign in.');
  const page = new DOMParser().parseFromString(await response.text(), 'text/html');
  const live = page.getElementById('live');
  if (live) return live;
  throw new Error(page.querySelector('[role=alert]')?.textContent ?? `The console responded with ${response.status}.`);
}

function isSelecting(live) {
  const selection = getSelection();
  return !selection.isCollapsed && live.contains(selection.anchorNode);
}

async function keepCurrent(live) {
  let updated = new Date();
  for (;;) {
    await new Promise(resolve => setTimeout(resolve, live.dataset.seconds * 1000));
    if (document.hidden) {
      await new Promise(resolve => document.addEventListener('visibilitychange', resolve, {once: true}));
    }
    if (isSelecting(live)) {
      reportOutdated(new Date() - updated > TIMEOUT_MS && 'Updates pause while text is selected.', updated);
      continue;
    }
    try {
      // What the user has entered or expanded survives an update.
      Idiomorph.morph(live, await fetchLivePart(), {callbacks: {
        beforeNodeMorphed: old => !old.matches?.('input:not([type=hidden]), select, textarea'),
        beforeAttributeUpdated: name => name !== 'open',
      }});
      updated = new Date();
      reportOutdated(null);
    } catch (error) {
      reportOutdated(error.message, updated);
    }
  }
}

async function copy(button) {
  await navigator.clipboard.writeText(button.previousElementSibling.textContent);
  button.firstChild.textContent = 'Copied';
  setTimeout(() => { button.firstChild.textContent = 'Copy'; }, 1500);
}

// Opens the restore form for the moment that was clicked on the timeline.
function restoreMoment(bar, x) {
  const {left, width} = bar.getBoundingClientRect();
  const [from, to] = [Number(bar.dataset.from), Number(bar.dataset.to)];
  const moment = new Date(Math.round(from + (to - from) * (x - left) / width) * 1000);
  location.href = `${bar.dataset.restore}?time=${moment.toISOString().slice(0, 19)}`;
}

document.addEventListener('click', ({target, clientX}) => {
  if (target.matches('.copy')) copy(target);
  if (target.matches('[data-restore]')) restoreMoment(target, clientX);
});

if (document.getElementById('live')) keepCurrent(document.getElementById('live'));
