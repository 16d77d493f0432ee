"""Health checks and stale views under real faults (P-55)."""
