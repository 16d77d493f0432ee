"""Injects one kind of fault per file into real nodes and checks the guarantees. See README.md."""
