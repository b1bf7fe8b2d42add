package io.dynamokv;

/** A token bucket that keeps retries from turning an overload into an outage (rule 8 of the client contract). */
final class RetryBudget {
  private static final double MAX_TOKENS = 200;

  private double tokens = MAX_TOKENS;

  /** Returns false, and changes nothing, if the budget would become negative. */
  synchronized boolean add(double amount) {
    if (tokens + amount < 0) return false;
    tokens = Math.min(MAX_TOKENS, tokens + amount);
    return true;
  }
}
