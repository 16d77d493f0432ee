"""The scripts in `deploy/` that pack, start and release a binary."""
