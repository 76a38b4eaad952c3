"""A small site on Wagtail. It runs on both pinned releases."""
