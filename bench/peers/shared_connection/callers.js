// Many callers share one connection of ioredis. A quarter of their calls are transactions, a quarter are scripts, and
// half are reads.
//
//   node callers.js CALLERS KEYS
//
// Each line of the input has a port and a number of seconds. The program prints the calls per second of that turn, and
// exits at the first error. Callers.java sends the same commands.
const readline = require('readline');
const Redis = require('ioredis');

const [callers, keys] = process.argv.slice(2).map(Number);
const VALUE = 'v'.repeat(100);
const RATE_LIMIT =
  "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 600) end return n";

const random = (limit) => Math.floor(Math.random() * limit);

async function call(redis) {
  const user = `user:${String(random(keys)).padStart(8, '0')}`;
  switch (random(4)) {
    case 0:
      for (const [error] of await redis.multi().set(`${user}:profile`, VALUE).incr(`${user}:version`).exec()) {
        if (error) throw error;
      }
      return;
    case 1:
      return redis.rateLimit(`${user}:limiter`);
    default:
      return redis.get(`${user}:profile`);
  }
}

async function measure(port, seconds) {
  const redis = new Redis({host: '127.0.0.1', port, retryStrategy: null});
  redis.defineCommand('rateLimit', {numberOfKeys: 1, lua: RATE_LIMIT});
  await redis.ping();
  const began = performance.now();
  let calls = 0;
  const repeat = async () => {
    for (; performance.now() < began + 1000 * seconds; calls++) await call(redis);
  };
  await Promise.all(Array.from({length: callers}, repeat));
  const rate = calls * 1000 / (performance.now() - began);
  redis.disconnect();
  return rate;
}

(async () => {
  for await (const line of readline.createInterface({input: process.stdin})) {
    console.log(await measure(...line.split(' ').map(Number)));
  }
})();
