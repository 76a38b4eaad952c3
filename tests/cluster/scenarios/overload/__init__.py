"""Bad queries, hot rows and storms of connections, beside a steady load. Times are printed, and never asserted."""
