"""Applications that depend on log compaction, each run by a test that kills a broker under it."""
