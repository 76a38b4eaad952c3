"""Takes the clock and chance out of what Django and Wagtail store, so that all columns can be compared."""

import random
import secrets
import uuid
from datetime import UTC, datetime, timedelta

from django.core import signing
from django.utils import timezone

START = datetime(2026, 1, 5, tzinfo=UTC)


class Steady:
    def __init__(self) -> None:
        self.time = START
        self.dice = random.Random()

    def install(self, seed: str) -> None:
        self.dice.seed(seed)

        def now() -> datetime:
            self.time += timedelta(milliseconds=1)
            return self.time

        def uuid4() -> uuid.UUID:
            return uuid.UUID(int=self.dice.getrandbits(128), version=4)

        # Migrations refer to these two by their names.
        now.__module__, now.__qualname__ = timezone.__name__, "now"
        uuid4.__module__, uuid4.__qualname__ = uuid.__name__, "uuid4"
        timezone.now, uuid.uuid4, secrets.choice = now, uuid4, self.dice.choice
        signing.TimestampSigner.timestamp = lambda _: signing.b62_encode(int(self.time.timestamp()))

    def begin(self, turn: int, step: int) -> None:
        """A step that differs does not shift the values of the later ones."""
        self.time = START + timedelta(weeks=turn, minutes=step)
        self.dice.seed(f"{turn} {step}")


STEADY = Steady()
