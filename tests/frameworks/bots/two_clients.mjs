// A function that logs in and out, and after it the bot's own client, whose ready listener needs a second.
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { Client } from 'discord.js';

const poster = new Client({ intents: [] });
await Promise.all([once(poster, 'clientReady'), poster.login(process.env.BOTS_OWN_TOKEN)]);
await pause(100);
await poster.destroy();
await new Client({ intents: [] }).once('clientReady', () => pause(1000)).login(process.env.BOTS_OWN_TOKEN);
