// Keeps nothing, and only answers.
import { run } from "./plain.mjs";

await run();
