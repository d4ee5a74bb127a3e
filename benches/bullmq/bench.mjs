// Measures BullMQ with the Redis on a port. Each command prints its result as JSON.
//
//     node bench.mjs turn PORT ADDERS MILLISECONDS RATE   adds jobs, which two other processes do; RATE 0: no limit
//     node bench.mjs lost PORT JOBS                       kills a worker that has this many jobs
//     node bench.mjs fill PORT ADDERS                     adds jobs until Redis is gone
//     node bench.mjs count PORT                           counts the jobs that wait

import { fork } from "node:child_process";
import { once } from "node:events";
import { Queue, Worker } from "bullmq";
import { Redis } from "ioredis";

const CONCURRENCY = 100;
const WORKERS = 2;
const WARM_UP_MS = 500;

const now = () => performance.timeOrigin + performance.now();
const connect = (port) => new Redis({ host: "127.0.0.1", port, maxRetriesPerRequest: null });
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const sum = (numbers) => numbers.reduce((all, number) => all + number, 0);

function usedMs() {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1000;
}

async function redisMs(redis) {
    const used = (await redis.info("cpu")).matchAll(/^used_cpu_(?:sys|user):(.*)$/gm);
    return sum([...used].map(([, seconds]) => Number(seconds) * 1000));
}

// Runs as a process of its own.
async function work(port, holds) {
    const seen = { done: 0, last: 0, waits: [] };
    const worker = new Worker(
        "bench",
        async (job) => {
            seen.waits.push(now() - job.data.at);
            seen.last = now();
            if (holds) await new Promise(() => {});
        },
        { connection: connect(port), concurrency: CONCURRENCY },
    );
    worker.on("completed", () => {
        seen.done += 1;
        seen.last = now();
    });
    worker.on("error", (error) => console.error(error.message));
    process.on("message", (what) => {
        const { waits, ...counts } = seen;
        const look = { ...counts, begun: waits.length, usedMs: usedMs() };
        process.send(what === "waits" ? { ...look, waits } : look);
        if (what === "reset") Object.assign(seen, { done: 0, last: 0, waits: [] });
    });
    process.on("disconnect", () => process.exit());
    await worker.waitUntilReady();
    process.send("ready");
}

async function startWorker(port, ...how) {
    const worker = fork(process.argv[1], ["work", port, ...how]);
    await once(worker, "message");
    return worker;
}

async function ask(workers, what) {
    const answers = workers.map(async (worker) => {
        const answer = once(worker, "message");
        worker.send(what);
        return (await answer)[0];
    });
    return Promise.all(answers);
}

async function until(workers, isReached) {
    for (;;) {
        const seen = await ask(workers, "look");
        if (isReached(seen)) return seen;
        await sleep(5);
    }
}

async function add(queue, adders, ms, rate) {
    const [began, pad] = [now(), "A".repeat(96)];
    const one = async (nth) => {
        let added = 0;
        for (let at = began; now() < began + ms; at += (1000 * adders) / rate) {
            if (rate > 0) await sleep(Math.max(0, at + (1000 * nth) / rate - now()));
            await queue.add("noop", { at: now(), pad }, { removeOnComplete: true });
            added += 1;
        }
        return added;
    };
    const added = sum(await Promise.all(Array.from({ length: adders }, (_, nth) => one(nth))));
    return { began, added };
}

async function turn(port, adders, ms, rate) {
    const workers = await Promise.all(Array.from({ length: WORKERS }, () => startWorker(port)));
    const redis = connect(port);
    const queue = new Queue("bench", { connection: connect(port) });
    const done = (added) => until(workers, (seen) => sum(seen.map((one) => one.done)) >= added);
    const used = async (seen) => sum(seen.map((one) => one.usedMs)) + usedMs() + (await redisMs(redis));

    await done((await add(queue, adders, WARM_UP_MS, rate)).added);
    const before = await used(await ask(workers, "reset"));
    const { began, added } = await add(queue, adders, ms, rate);
    const processorMs = (await used(await done(added))) - before;
    const seen = await ask(workers, "waits");

    const tookMs = Math.max(...seen.map((worker) => worker.last)) - began;
    const waits = seen.flatMap((worker) => worker.waits);
    const micros = waits.map((wait) => Math.max(0, Math.round(wait * 1000)));
    return { jobs: added, tookMs, processorMs, micros };
}

async function lost(port, jobs) {
    const victim = await startWorker(port, "holds");
    const queue = new Queue("bench", { connection: connect(port) });
    const data = Array.from({ length: jobs }, () => ({ name: "noop", data: { at: now() }, opts: { removeOnComplete: true } }));
    await queue.addBulk(data);
    await until([victim], ([seen]) => seen.begun === jobs);
    const other = await startWorker(port);
    const killed = now();
    victim.kill("SIGKILL");
    const [seen] = await until([other], ([one]) => one.done === jobs);
    return { tookMs: seen.last - killed };
}

async function fill(port, adders) {
    const connection = connect(port);
    const queue = new Queue("bench", { connection });
    let acknowledged = 0;
    // `once` of node:events would fail with the error that may come first.
    const isGone = new Promise((resolve) => connection.once("close", resolve));
    // Without Redis, the queue would wait for ever.
    if (await Promise.race([queue.drain().then(() => false), isGone.then(() => true)])) {
        throw new Error("Redis was killed before the first job; measure on an idle machine");
    }
    const one = async () => {
        for (;;) {
            await queue.add("noop", { at: now() });
            acknowledged += 1;
        }
    };
    queue.on("error", () => {});
    connection.on("error", () => {});
    for (let nth = 0; nth < adders; nth += 1) one().catch(() => {});
    await isGone;
    return { acknowledged };
}

async function count(port) {
    return { waiting: await new Queue("bench", { connection: connect(port) }).getWaitingCount() };
}

const [command, port, ...rest] = process.argv.slice(2);
if (command === "work") {
    await work(Number(port), rest[0] === "holds");
} else {
    const result = await { turn, lost, fill, count }[command](Number(port), ...rest.map(Number));
    // A pipe takes a part of it at a time.
    process.stdout.write(JSON.stringify(result), () => process.exit(0));
}
