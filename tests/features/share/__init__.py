"""Share groups (KIP-932): record delivery, durable state, dead letters and offset administration."""
