"""Real schemas, from files that the project does not keep, go through workflows beside a plain server."""
