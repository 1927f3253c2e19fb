"""Records when a client's picture was moving."""

import threading
import time

# Shorter pauses are ordinary jitter.
MIN_FREEZE_SECS = 0.6


class Playback:
    """The intervals in which a client had no moving picture, in `time.monotonic` seconds."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._freezes: list[tuple[float, float]] = []
        self._moved_at: float | None = None
        # Whether the player has exited or given up for good.
        self.has_stopped = False

    def advance(self) -> None:
        """Records that the picture is moving now."""
        with self._lock:
            now = time.monotonic()
            if self._moved_at is not None and now - self._moved_at > MIN_FREEZE_SECS:
                self._freezes.append((self._moved_at, now))
            self._moved_at = now

    def is_playing(self) -> bool:
        """Returns whether the client has started and is not frozen now."""
        return self._moved_at is not None and time.monotonic() - self._moved_at <= MIN_FREEZE_SECS

    def freezes_since(self, start: float) -> list[tuple[float, float]]:
        """Returns the start and end of each freeze, clipped to the time from `start` until now."""
        with self._lock:
            ongoing = [] if self.is_playing() else [(self._moved_at or start, time.monotonic())]
            return [(max(begin, start), end) for begin, end in self._freezes + ongoing if end > start]
