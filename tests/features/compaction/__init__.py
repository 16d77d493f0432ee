"""Log compaction as clients and operators see it."""
