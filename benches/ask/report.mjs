// What both benchmarks share.

export const ROUNDS = Number(process.env.ROUNDS ?? 5);

/** @param {number[]} values @param {number} share */
export const quantile = (values, share) => Float64Array.from(values).sort()[Math.ceil(share * values.length) - 1];

/** Prints the median of the rounds, and their range. @param {string} what @param {number[]} rounds */
export function report(what, rounds) {
  const shown = [quantile(rounds, 0.5), Math.min(...rounds), Math.max(...rounds)].map((it) => it.toFixed(it < 100 ? 2 : 0));
  console.log(`${what.padEnd(52)} ${shown[0].padStart(8)} (${shown[1]} to ${shown[2]}, n = ${rounds.length})`);
}
