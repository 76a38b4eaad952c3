"""Long runs, whose length the environment sets."""
