"""Atomic commits over replica sets, and reads that see them whole."""
