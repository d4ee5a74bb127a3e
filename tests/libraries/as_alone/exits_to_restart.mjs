// Its restart command exits with 0, and relies on the process manager.
import { on, post, run } from "./plain.mjs";

on("end", () => post("due restarting").then(() => process.exit(0)));
await run();
