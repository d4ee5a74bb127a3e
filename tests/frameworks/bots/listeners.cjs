// An Eris bot that prints how its ready listeners are called. With the argument `crash`, the last one fails.
const Eris = require('../../libraries/node_modules/eris');

const client = new Eris(`Bot ${process.env.BOTS_OWN_TOKEN}`, { intents: ['guilds'] });
const print = (name) => console.log(`${name}: ${client.listeners('ready').map((it) => it.name)}`);

function first() {
  this.off('ready', removed);
  print('first');
}
function removed() {
  print('removed');
}
function last() {
  const failure = Promise.reject(new Error('no database'));
  if (process.argv[2] !== 'crash') failure.catch(() => print('handled'));
  return failure;
}
client.on('ready', removed).once('ready', first).on('ready', last).connect();
