"""What each release has stored: a small stopped cluster with its backups, exports and unfinished work, in RELEASE.tar.xz."""
