"""Client metrics (KIP-714), and the list of connected clients."""
