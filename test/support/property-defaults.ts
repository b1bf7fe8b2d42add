/**
 * Makes property tests deterministic. Mocha loads this file before the tests, so every run generates the same
 * cases. To explore other cases, set PROPERTY_SEED (an integer) and PROPERTY_SCALE (a multiplier for every
 * run count).
 */
import * as fc from "fast-check";

export const PROPERTY_SEED = integerFromEnv("PROPERTY_SEED", 0);
const PROPERTY_SCALE = integerFromEnv("PROPERTY_SCALE", 1);

/** Applies PROPERTY_SCALE to the `numRuns` of a property that does not use the default of 100. */
export function scaled(count: number): number {
  return count * PROPERTY_SCALE;
}

fc.configureGlobal({ seed: PROPERTY_SEED, numRuns: scaled(100) });

function integerFromEnv(name: string, min: number): number {
  const text = process.env[name] || "1";
  if (!/^\d{1,15}$/.test(text) || Number(text) < min)
    throw new Error(`${name} must be an integer of at least ${min}, not "${text}"`);
  return Number(text);
}
