"""Estimates cluster time as an offset from the monotonic clock."""

import math
import time

_MAX_AGE_S = 60  # two clocks drift apart by at most 3 ms in this time
_MAX_ERROR_S = 0.05  # a response that took longer is not trusted on its own


class ClusterClock:
    """A node reads its time between a request and its response, which bounds the offset from both sides.

    The estimate moves only as far as those bounds require, so a slow response does not spoil it.
    """

    def __init__(self) -> None:
        self._offset_ms = -math.inf
        self._sampled_at = (-math.inf, 0.0)
        self._is_confirmed = False

    def now_ms(self) -> int | None:
        """Unix milliseconds, or None before the first sample."""
        return None if self._offset_ms == -math.inf else int(1000 * time.monotonic() + self._offset_ms)

    def from_wall_ms(self, wall_ms: int) -> int:
        """Converts a local wall-clock time to cluster time. Returns it unchanged before the first sample."""
        now_ms = self.now_ms()
        return wall_ms if now_ms is None else wall_ms + now_ms - int(1000 * time.time())

    def needs_sample(self) -> bool:
        return not (self._is_confirmed and self._is_fresh())

    def record(self, cluster_ms: int, sent_at: float) -> None:
        """Call this when a response with the time arrives. `sent_at` is the `time.monotonic()` of its request."""
        monotonic_s = time.monotonic()
        self._offset_ms = min(max(self._offset_ms, cluster_ms - 1000 * monotonic_s), cluster_ms + 1 - 1000 * sent_at)
        self._is_confirmed = self._is_fresh() or monotonic_s - sent_at <= _MAX_ERROR_S
        self._sampled_at = (monotonic_s, time.time())

    def _is_fresh(self) -> bool:
        """The monotonic clock stands still while the machine is suspended, which only the wall clock reveals."""
        monotonic, wall = self._sampled_at
        age = time.monotonic() - monotonic
        return age < _MAX_AGE_S and time.time() - wall < age + _MAX_ERROR_S
