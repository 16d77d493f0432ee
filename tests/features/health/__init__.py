"""Health checks and stale views under real faults (guarantee `accurate-health`)."""
