"""Online ALTER TABLE of tables, keys and values of every kind."""
