"""What keys over shards, atomic commits, the check of snapshots and moves cost, on two replica sets."""
