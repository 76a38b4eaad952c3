"""Fault scenarios for online ALTER TABLE, sharding a running keyspace, from 69 on atomic commits, and from 80 on moves of shards.
Those from 100 on use the same cluster to test what operators see of it, those from 200 on the rights of users,
and those from 220 on tables with foreign keys, triggers or unusual keys. Start them with `run`.

Applications write through routers, as a user who is not the administrator. Each scenario ends by comparing the tables with
what the writers were told, or with twins that no workflow has touched. No duration is asserted: a time limit only ends
a wait for something that never happens.

The numbers up to 60 come from a plan for copies between servers. Except in 47 and 48, the original and its copy are on
one server here, so some scenarios are the same and have several numbers. These are not played:

5       a replica that serves the rows of a copy dies or lags: all rows are read on the primary
25      binary logs that a workflow holds back fill the disk: a workflow holds none back
54      a consumer of the binary log reads slowly: the cluster tests of streams play that, and no workflow takes part

Where the plan says an hour or a day (20, 31, 32, 41, 50, 59), the scenario lasts until the workflow has had to deal with it.
"""
