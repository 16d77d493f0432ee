"""Data directories that earlier releases wrote, and what this build must find in them."""
