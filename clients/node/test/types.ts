// Never run: `tsc` checks here that the types are those of the code, and that they can be used as the README does.
import * as api from "apolo-client";
import * as code from "../lib/index.js";

export const described: typeof api = code;

export async function use(): Promise<number> {
  const apolo = await api.connect();
  apolo.registerHandler("stats", (data: { day: string }, { receiver }) => [data.day, receiver]);
  const { answers, failed } = await apolo.request<{ guilds: number }>("nodes", "stats");
  const one: { guilds: number } = await apolo.request({ guild: "1" }, "stats");
  const handler: api.JobHandler<{ user: string }> = ({ data, done }) => done().put("mails", data.user, "sent");
  await apolo.work("mail", handler, { atOnce: 4, withinMs: 60_000 });
  const { isNew } = await apolo.jobs("mail").add("welcome", { user: "1" }, { delay: 5_000, priority: "high" });
  console.log(isNew);
  for await (const { key, value } of apolo.kv("economy").list("user/")) console.log(key, value);
  return Object.values(answers).reduce((sum, { guilds }) => sum + guilds, one.guilds) + Object.keys(failed).length;
}

export async function useCluster(client: object): Promise<string | undefined> {
  const cluster = await api.connectCluster({ client });
  cluster.registerHandler("count", (_, { shard }) => shard);
  const { answers } = await cluster.requestAll<number>("count", null, { idempotent: true });
  const mayManage = ((await cluster.permissions("1", "2")) ?? 0n) & 32n;
  return mayManage ? (await cluster.guild("1"))?.channels[answers[0]].name : undefined;
}
