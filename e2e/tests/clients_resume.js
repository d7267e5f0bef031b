// Precedes an engine's test/clients.js. Writes each client's number of successes to /tmp/progress.
const fs = require('fs');
const binding = key => fs.readFileSync(`/bindings/db/${key}`, 'utf8');
const writeServices = ['db', 'late'], readService = 'db-ro';
const tls = {servername: binding('host')};
const progress = {};

// Returns a function that counts one success of the named client.
function counter(name) {
  progress[name] = 0;
  return () => progress[name]++;
}

// Repeats an operation and ignores its errors, like an application that knows nothing of failover.
async function repeat(name, operation) {
  const succeeded = counter(name);
  for (;;) {
    await operation().then(succeeded, error => console.log(name, error.message));
    await new Promise(resolve => setTimeout(resolve, 200));
  }
}

setInterval(() => {
  fs.writeFileSync('/tmp/progress.new', JSON.stringify(progress));
  fs.renameSync('/tmp/progress.new', '/tmp/progress');
}, 200);
