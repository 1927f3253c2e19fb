"""Records when a client's picture was moving."""

import threading
import time

# For a client whose progress is sampled, shorter pauses are ordinary jitter.
SAMPLING_JITTER_SECS = 0.6


class Playback:
    """The intervals in which a client had a moving picture, in `time.monotonic` seconds."""

    def __init__(self, min_freeze_secs: float = SAMPLING_JITTER_SECS) -> None:
        self._min_freeze_secs = min_freeze_secs
        self._lock = threading.Lock()
        self._freezes: list[tuple[float, float]] = []
        self._playing_until: float | None = None

    def advance(self, buffered_secs: float = 0, max_buffer_secs: float = 0) -> None:
        """Records that the picture is moving now, and that the client added `buffered_secs` of video to its buffer."""
        with self._lock:
            now = time.monotonic()
            until = self._playing_until or now
            if now - until > self._min_freeze_secs:
                self._freezes.append((until, now))
            self._playing_until = min(max(until, now) + buffered_secs, now + max_buffer_secs)

    def is_playing(self) -> bool:
        """Returns whether the client has started and is not frozen now."""
        return self._playing_until is not None and time.monotonic() - self._playing_until <= self._min_freeze_secs

    def freezes_since(self, start: float) -> list[tuple[float, float]]:
        """Returns the start and end of each freeze, clipped to the time from `start` until now."""
        with self._lock:
            ongoing = [] if self.is_playing() else [(self._playing_until or start, time.monotonic())]
            return [(max(begin, start), end) for begin, end in self._freezes + ongoing if end > start]
