// Reads one step per line, as [name, arguments], and answers each with null or an error.
'use strict';

const assert = require('node:assert/strict');
const { EventEmitter, once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const readline = require('node:readline');
const { chromium } = require('playwright-core');

/** Resolves to this machine, as a name does after DNS rebinding. */
const REBOUND = 'rebound.test';
const STEP_TIMEOUT_MS = 60000;

/** @type {import('playwright-core').BrowserContext} */
let context;
/** @type {import('playwright-core').Page} */
let page;
/** Script errors, violations of the content security policy, and requests to other hosts. @type {string[]} */
const faults = [];

/** @type {(selector: string, text: string | RegExp) => Promise<void>} */
const shows = (selector, text) => page.locator(selector).filter({ hasText: text }).first().waitFor();

/** @param {string} name */
const button = (name) => page.getByRole('button', { name, exact: true });

/** @param {string} source */
const sourceIs = (source) => shows('#topology .source b', source);

/** @param {string} token */
async function signIn(token) {
  await page.getByLabel('HTTP token').fill(token);
  await page.keyboard.press('Enter');
}

/**
 * Delays these requests, as a slow link does, until the returned function is called.
 * @param {string} pattern
 */
async function hold(pattern) {
  const link = new EventEmitter();
  const released = once(link, 'open');
  await page.route(pattern, (route) => released.then(() => route.continue()));
  return () => link.emit('open');
}

/** @param {number} count */
async function nextPolls(count) {
  for (let done = 0; done < count; done += 1) await page.waitForResponse('**/v1/activity');
}

/** @type {Record<string, (...values: string[]) => Promise<void>>} */
const steps = {
  shows,
  signIn,

  async open(at) {
    page.on('pageerror', (error) => faults.push(String(error)));
    page.on('dialog', (dialog) => faults.push(`a script opened ${dialog.type()}()`));
    page.on('console', (line) => /Content Security|Trusted/.test(line.text()) && faults.push(line.text()));
    page.on('request', (request) => new URL(request.url()).host !== at && faults.push(request.url()));
    await page.goto(`http://${at}/`);
  },

  async healthy(source) {
    await sourceIs(source);
    await shows('#verdict h2', /^Your data is protected$/);
    await shows('#failover', 'is first in line for automatic promotion');
    await shows('#rate .reading b', /[1-9]/);
    await shows('#latency .reading b', /\d m?s$/);
    assert.equal(await page.locator('#members tbody tr').count(), 3);
    await page.setViewportSize({ width: 360, height: 640 });
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), 360);
    await page.setViewportSize({ width: 1100, height: 700 });
  },

  async otherSite(at, agent) {
    const site = http.createServer((_, response) => response.setHeader('content-type', 'text/html').end('<body>'));
    await once(site.listen(0, '127.0.0.1'), 'listening');
    const { port } = /** @type {import('node:net').AddressInfo} */ (site.address());
    const other = await context.newPage();
    /** @type {(method: string, url: string) => Promise<void>} */
    const refused = async (method, url) => {
      const response = other.waitForResponse(url);
      await other.evaluate(([method, url]) => void fetch(url, { method, mode: 'no-cors' }).catch(() => {}), [method, url]);
      assert.equal((await response).status(), 403, `${method} ${url} from ${other.url()}`);
    };
    const createConsumer = '/v1/changes?consumer=reader&from=latest';
    await other.goto(`http://127.0.0.1:${port}/`);
    await refused('POST', `http://${at}/v1/pause`);
    await refused('GET', `http://${agent}${createConsumer}`);
    const framing = other.waitForEvent('console', (line) => line.text().includes('frame-ancestors'));
    await other.setContent(`<iframe src="http://${at}/"></iframe>`);
    await framing;
    for (const [address, method, target] of [[at, 'POST', '/v1/pause'], [agent, 'GET', createConsumer]]) {
      const origin = `http://${REBOUND}:${address.split(':')[1]}`;
      await other.goto(`${origin}/healthz`);
      await refused(method, origin + target);
    }
    await other.close();
    site.close();
  },

  async wrongToken() {
    await signIn('not-the-token-at-all');
    await shows('#sign-in-error', 'did not accept');
    assert.ok(await page.locator('#panels').isHidden());
  },

  async readOnly() {
    await shows('#read-only', 'Read-only');
    await page.reload();
    await sourceIs('s1');
    assert.ok(await button('Switch over…').isDisabled());
    assert.ok(await button('Pause failover…').isDisabled());
    await button('Sign out').click();
    assert.equal(await page.evaluate('sessionStorage.length'), 0);
  },

  async pauseAndResume() {
    // Enter alone cancels.
    await button('Pause failover…').click();
    await page.keyboard.press('Enter');
    await page.locator('#confirm').waitFor({ state: 'hidden' });
    for (const [verb, verdict] of [['Pause', /failover is paused$/], ['Resume', /is protected$/]]) {
      await button(`${verb} failover…`).click();
      await button(`${verb} failover`).click();
      await shows('#verdict h2', verdict);
    }
    await shows('#history', /was resumed.*was paused/);
  },

  async openSwitchover() {
    await button('Switch over…').click();
    await shows('#confirm-body', /^s1 becomes read-only.*still open there fail/);
  },

  async cancelOnSlowLink() {
    /** @type {string[]} */
    const sent = [];
    await page.route('**/v1/switchover*', (route) => (sent.push(route.request().url()), route.abort()));
    await steps.openSwitchover();
    const release = await hold('**/v1/status');
    // In one turn, so that no timeout of the page comes between them.
    await page.evaluate('["submit", "cancel"].forEach((name) => document.getElementById(`confirm-${name}`).click())');
    release();
    await nextPolls(2);
    await page.unrouteAll({ behavior: 'wait' });
    assert.deepEqual(sent, []);
    assert.ok(await page.locator('#confirm').isHidden());
  },

  async canceledSwitchover(why) {
    await steps.openSwitchover();
    await button('Switch over').click();
    await shows('#recent li', new RegExp(`The switchover from s1 to s\\d was canceled: .*${why}`));
  },

  async routerDown(address) {
    await shows('#alarms summary', 'PLM772');
    await shows('#verdict h2', /^Your data is protected, but 1 of 2 routers is failing$/);
    await shows('#routers tbody tr', `${address}it does not report`);
    await shows('#routers tbody tr', /\dconnected$/);
    await steps.openSwitchover();
    await button('Cancel').click();
  },

  async pause() {
    await button('Pause failover…').click();
    await button('Pause failover').click();
    await shows('#verdict h2', 'failover is paused');
  },

  async frozen() {
    await shows('#alarms summary', /PLM214|no answer from the server/);
    assert.doesNotMatch((await page.locator('#alarms summary').allInnerTexts()).join(), /PLM214/);
  },

  async deadWhilePaused() {
    await shows('#verdict h2', /^Writes are blocked; failover is paused$/);
    await shows('#verdict code', /^plimsoll switchover$/);
    await shows('#failover .outcome', 'lose no acknowledged write');
    await shows('#alarms summary', 'cannot connect to');
    assert.doesNotMatch(await page.locator('main').innerText(), /`|Input\/output/);
    await button('Switch over…').click();
    await shows('#confirm-body', /^s2 has failed.*No acknowledged write is lost/);
    await button('Cancel').click();
    await button('Resume failover…').click();
    await button('Resume failover').click();
  },

  async protectionWentOff() {
    await shows('#failover', 'could leave acknowledged writes behind');
    await button('Switch over').click();
    await shows('#confirm-error', /Nothing was sent.*has changed/);
    await button('Cancel').click();
    await button('Switch over…').click();
    await shows('#confirm-body', /^The cluster is not .*promoted at once.*may be missing/);
    await button('Cancel').click();
  },

  // States that take long to bring about: the real status, with some fields replaced.
  async editedStatus(markup) {
    const status = await page.evaluate('fetch("v1/status").then((response) => response.json())');
    await page.route('**/v1/status', (route) => route.fulfill({ json: status }));
    const change = { from: 's2', to: 's1', failover: false, seconds: 1 };
    Object.assign(status, { healthy: false, source_change: change });
    await shows('#verdict h2', /^Switchover in progress$/);
    change.seconds = 30;
    await shows('#verdict h2', /^Writes are blocked: the switchover to s1 began 30 s ago$/);
    Object.assign(status, { healthy: true, source_change: null, paused: true, alarms: [{ code: 'PLM539', text: 's2: slow' }] });
    await shows('#verdict h2', /^Your data is protected, but failover is paused and there is an alarm$/);
    status.alarms.push({ code: 'PLM531', text: 's3: errant' });
    await shows('#verdict h2', /^s3 has writes that the cluster lacks; failover is paused$/);
    Object.assign(status, { paused: false, alarms: [] });
    Object.assign(status, { protection: 'unprotected', reasons: [{ code: 'PLM222', text: 'bypassed' }] });
    await shows('#failover', 'If COMMITs bypass the quorum, no replica is promoted automatically');
    const error = { code: 'PLM544', text: markup };
    status.members[1].seeding = { phase: 'stopped', from: '', bytes: 0, bytes_total: 0, tables: 0, tables_total: 0, eta_seconds: null, error };
    await shows('#topology .seeding', `PLM544: ${markup}`);
    Object.assign(status, { healthy: false, alarms: [{ code: 'PLM760', text: 'the log lacks transactions' }] });
    await shows('#failover', /^No replica is promoted automatically/);
    await button('Switch over…').click();
    await shows('#confirm-body', /not healthy.*promoted at once.*PLM760: the log lacks transactions/);
    await button('Cancel').click();
    await page.unrouteAll({ behavior: 'wait' });
  },

  async switchover(to) {
    await shows('#failover .ranking', /writable in.*writable in/);
    await button('Switch over…').click();
    await page.getByRole('radio', { name: to }).check();
    const release = await hold('**/v1/switchover*');
    await button('Switch over').click();
    await shows('#confirm-progress', 'can no longer be canceled');
    assert.ok(await button('Cancel').isDisabled());
    await page.keyboard.press('Escape');
    await page.keyboard.press('Escape');
    await page.locator('#confirm').waitFor();
    release();
    await shows('#recent li', `Switchover from s1 to ${to}: requested by an operator`);
    await page.unrouteAll({ behavior: 'wait' });
  },

  async failedOver(from) {
    await shows('#history', new RegExp(`takes writes, after .*failover from ${from} to s\\d: its server`));
    await shows('#recent li', `Failover from ${from} to`);
    await shows('#topology .source b', new RegExp(`^(?!${from})`));
    await shows('#verdict h2', 'Your data is protected, but there');
    await shows('#alarms summary', `${from}:`);
    await shows('#failover li', new RegExp(`${from}Not eligible`));
  },

  async explainedAsText(code, markup) {
    await shows('#alarms summary', markup);
    await shows('#verdict h2', 'no replica can take over');
    assert.equal(await page.locator('main img').count(), 0);
    assert.equal(await page.locator('code').filter({ hasText: 'echo a row' }).count(), 0);
    await page.locator('#alarms summary').filter({ hasText: code }).press('Enter');
    await shows('#alarms [open] .explanation', /Cause.*Risk.*Resolution/s);
  },

  async unreachable(why) {
    await shows('#verdict', new RegExp(`The coordinator is unreachable.*${why}`));
    assert.equal(await page.locator('.ok:visible').count(), 0);
    assert.doesNotMatch(`${await page.title()} ${await page.locator('main').innerText()}`, /is protected/);
    assert.ok(await button('Pause failover…').isDisabled());
  },
};

function findChromium() {
  const folders = (process.env.PATH ?? '').split(path.delimiter);
  const names = ['chromium', 'chromium-browser', 'google-chrome'];
  const found = names.flatMap((name) => folders.map((folder) => path.join(folder, name))).find(fs.existsSync);
  assert.ok(found, 'chromium is not on PATH; run cargo xtask servers');
  return found;
}

async function main() {
  // No other name resolves, so the browser reaches only the test's own servers.
  const args = ['--disable-gpu', '--disable-quic', `--host-resolver-rules=MAP ${REBOUND} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`];
  const browser = await chromium.launch({ executablePath: findChromium(), args: [...args, '--no-proxy-server'] });
  context = await browser.newContext();
  context.setDefaultTimeout(STEP_TIMEOUT_MS);
  page = await context.newPage();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [name, values] = JSON.parse(line);
    try {
      await steps[name](...values);
      assert.deepEqual(faults, []);
      console.log('null');
    } catch (error) {
      console.log(JSON.stringify(`${error}\n${faults.join('\n')}\nThe page shows:\n${await page.locator('body').innerText()}`));
    }
  }
  await browser.close();
}

main();
