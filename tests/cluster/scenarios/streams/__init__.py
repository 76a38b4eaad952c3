"""Clients of the binary log."""
