"""Real applications are installed, used, sharded and upgraded, beside a plain server. See docs/internals/applications.md."""
