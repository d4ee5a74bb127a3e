// Writes its starts, messages and signals into a diary. It takes a moment to save at its end.
import { appendFileSync } from 'node:fs';
import { Client, Events, GatewayIntentBits } from 'discord.js';

const note = (what) => appendFileSync(`${process.env.HOME}/diary`, `${process.pid} ${what}\n`);
const client = new Client({ intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMessages] });

for (const signal of ['SIGINT', 'SIGTERM']) {
  process.on(signal, () => {
    note(signal);
    setTimeout(() => process.exit(note('saved')), 300);
  });
}
client.once(Events.ClientReady, () => note('ready'));
client.on(Events.MessageCreate, ({ id }) => note(id));
note('started');
await client.login(process.env.DISCORD_TOKEN);
