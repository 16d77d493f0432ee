"""Runs consumer group members in separate processes, records their events and checks the result."""
