// Needs no permission of Deno except for its token and Discord's hosts. It prints the id of each message.
const token = process.env.DISCORD_TOKEN;
const gateway = await fetch('https://discord.com/api/v10/gateway/bot', { headers: { authorization: `Bot ${token}` } });
const socket = new WebSocket(`${(await gateway.json()).url}/?v=10&encoding=json`);
socket.addEventListener('message', ({ data }) => {
  const { op, t, d } = JSON.parse(data);
  if (op === 10) socket.send(JSON.stringify({ op: 2, d: { token, intents: 513, properties: {} } }));
  if (t === 'READY') console.log('the bot is ready');
  if (t === 'MESSAGE_CREATE') console.log(`read ${d.id}`);
});
