import { DynamoError } from "../client/errors.ts";
import { ENV, MAX_TIMEOUT_SCALE } from "../common/api/deployment.ts";

/**
 * Multiplies a built-in timeout by DYNAMOKV_TIMEOUT_SCALE, so that commands outwait nodes that have the same
 * variable. Throws DynamoError invalid_argument if its value is invalid.
 */
export function scaled(timeoutMs: number): number {
  const text = process.env[ENV.timeoutScale]?.trim() || "1";
  const scale = /^\d+$/.test(text) ? Number(text) : 0;
  if (scale >= 1 && scale <= MAX_TIMEOUT_SCALE) return timeoutMs * scale;
  const message = `${ENV.timeoutScale}=${text} must be an integer from 1 to ${MAX_TIMEOUT_SCALE}`;
  throw new DynamoError(message, { code: "invalid_argument" });
}
