"""The engine that copies a table or shards a keyspace, under faults and meddling."""
