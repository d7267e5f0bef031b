// Stock clients with default options, for the end-to-end test clients_resume.
const Redis = require('ioredis'), {Queue, Worker} = require('bullmq');
const login = {username: binding('username'), password: binding('password')};
const options = host => ({host, port: Number(binding('port')), tls, ...login});
const quiet = client => client.on('error', () => {});
const connect = host => quiet(new Redis(options(host)));

for (const host of writeServices) {
  const [writer, mixed, publisher] = [host, host, host].map(connect), connection = options(host);
  repeat(`${host} writer`, () => writer.incr('n'));
  repeat(`${host} write then read`, () => mixed.incr('n').finally(() => mixed.get('n')));
  repeat(`${host} publisher`, () => publisher.publish(host, 'message'));
  connect('db').on('message', counter(`${host} subscriber`)).subscribe(host);
  const queue = quiet(new Queue(host, {connection}));
  repeat(`${host} producer`, () => queue.add('job', {}));
  quiet(new Worker(host, async () => {}, {connection})).on('completed', counter(`${host} worker`));
}
// Like Celery, these clients retry connection errors and stop for good at an error reply.
for (const command of [['incr', 'n'], ['brpop', 'empty', 1]]) {
  const client = connect('db');
  let fatal;
  repeat(`strict ${command[0]}`, async () => {
    if (fatal) throw fatal;
    await client.call(...command).catch(error => {
      // The test's own endless script causes BUSY.
      if (error.name === 'ReplyError' && !error.message.startsWith('BUSY')) fatal = error;
      throw error;
    });
  });
}
// Several, so that every follower has one when it becomes the leader and is lost.
for (let number = 0; number < 8; number++) {
  const reader = connect(readService);
  repeat(`reader ${number}`, () => reader.get('n'));
}
