// Tests OIDC sign-in. A mock provider authenticates every request as Ada in the group dba. The real
// API server trusts the provider, and oauth2-proxy runs in front of the console with the options
// from docs/concepts/fleet.md.
const assert = require('node:assert/strict');
const {execFileSync, spawn} = require('node:child_process');
const fs = require('node:fs');
const {OAuth2Server} = require('oauth2-mock-server');
const {given, inBrowser, press, reads} = require('./person');

const PROXY = '127.0.0.1:4180';
// The host's address on its point-to-point link to the cluster.
const machine = new URL(given.console).hostname.replace(/\d+$/, last => last - 1);
const [key, certificate] = ['key', 'crt'].map(ending => `${given.folder}/provider.${ending}`);

async function startProvider() {
  const request = `req -x509 -newkey rsa:2048 -nodes -subj /CN=provider -addext subjectAltName=IP:${machine}`;
  execFileSync('openssl', [...request.split(' '), '-keyout', key, '-out', certificate], {stdio: 'ignore'});
  const provider = new OAuth2Server(key, certificate);
  await provider.issuer.keys.generate('RS256');
  provider.service.on('beforeTokenSigning', token => Object.assign(token.payload, {email: 'ada@example.com', groups: ['dba']}));
  await provider.start(0, machine);
  provider.issuer.url = `https://${machine}:${provider.address().port}`;
  return provider;
}

function trust(jwt) {
  fs.writeFileSync(given.authentication, JSON.stringify({...JSON.parse(fs.readFileSync(given.authentication)), jwt}));
}

inBrowser(async open => {
  const {issuer: {url}} = await startProvider();
  trust([{
    issuer: {url, audiences: ['backlot'], certificateAuthority: fs.readFileSync(certificate, 'utf8')},
    claimMappings: {username: {claim: 'email', prefix: ''}, groups: {claim: 'groups', prefix: ''}},
  }]);
  const proxy = spawn(given.proxy, [
    '--provider=oidc', `--oidc-issuer-url=${url}`, '--client-id=backlot', '--client-secret=test', '--email-domain=*',
    '--pass-authorization-header', '--skip-provider-button', `--upstream=${given.console}`, `--cookie-secret=${'0'.repeat(32)}`,
    `--http-address=${PROXY}`, `--redirect-url=http://${PROXY}/oauth2/callback`, `--provider-ca-file=${certificate}`,
    '--cookie-secure=false', '--ssl-upstream-insecure-skip-verify',
  ], {stdio: ['ignore', 'ignore', 'inherit']});
  try {
    const page = await open();
    for (let looks = 0; !(await page.goto(`http://${PROXY}/`).catch(() => null))?.ok(); looks++) {
      assert.ok(looks < 60, 'Ada cannot sign in');
      await page.waitForTimeout(2000);
    }
    assert.match(await page.getByRole('banner').innerText(), /ada@example.com/);
    await press(page, 'link', 'Databases');
    await press(page, 'link', 'west/billing/ledger');
    await press(page, 'link', 'Edit');
    await press(page, 'button', 'Show plan');
    await reads(page, /nothing changes for its members/);
  } finally {
    proxy.kill();
    trust([]);
  }
}).then(() => process.exit());
