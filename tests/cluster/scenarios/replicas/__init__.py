"""Replicas keep the rows of their primary, whatever their settings and restarts."""
