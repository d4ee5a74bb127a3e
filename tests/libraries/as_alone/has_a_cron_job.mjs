// Posts at fixed times.
import { onClock, post, run } from "./plain.mjs";

onClock((time) => post(`due post at ${time}`));
await run();
