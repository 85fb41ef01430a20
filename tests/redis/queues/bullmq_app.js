// The BullMQ worker and producer of queues_test.py. Usage: node bullmq_app.js worker|producer
const fs = require('fs');
const readline = require('readline');
const {Queue, Worker} = require('bullmq');

const connection = {host: '127.0.0.1', port: Number(process.env.REDIS_PORT)};

async function produce() {
  const queue = new Queue('jobs', {connection});
  for await (const line of readline.createInterface({input: process.stdin})) {
    await queue.add('record', {number: Number(line)});
  }
}

if (process.argv[2] === 'worker') {
  const record = async job => fs.appendFileSync('done', `${job.data.number}\n`);
  new Worker('jobs', record, {connection, concurrency: 4}).on('error', console.error);
} else {
  produce();
}
