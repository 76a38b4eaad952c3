"""Fault scenarios for the copy engine: online ALTER TABLE, and sharding a running keyspace. Start them with `run`.

Applications write through routers, as a user who is not the administrator. Each scenario ends by comparing the tables with
what the writers were told, or with twins that no workflow has touched. No duration is asserted: a time limit only ends
a wait for something that never happens.

The numbers up to 60 come from a plan that also covers moving data between replica sets. Here the original and its copy
are on one server, so some scenarios are the same and have several numbers. These are not played:

5       a replica that serves the rows of a copy dies or lags: all rows are read on the primary
25      binary logs that a workflow holds back fill the disk: a workflow holds none back
26      clocks jump: all processes of a local cluster share one clock
34      a router never gets the new routing: that needs a network partition; 33 freezes a router instead
47, 48  a replica set is cut in two: there is no such operation
52-55   consumers of change streams: tests/scripts/streams-test tests streams, and there is no journal of splits
60      the copy yields to a slow application: that asserts response times; 36 plays the wait for a lagging replica

Where the plan says an hour or a day (20, 31, 32, 41, 50, 59), the scenario lasts until the workflow has had to deal with it.
"""
