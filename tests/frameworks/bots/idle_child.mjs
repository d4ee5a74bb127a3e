// A child of a sharding manager without a client. BEHAVIOUR has `never`, `crash` or a delay in ms for some shards.
const behaviour = JSON.parse(process.env.BEHAVIOUR ?? '{}')[process.env.SHARDS] ?? 0;

process.on('message', () => {});
if (behaviour === 'crash') process.exit(1);
if (behaviour !== 'never') setTimeout(() => process.send({ _ready: true }), behaviour);
