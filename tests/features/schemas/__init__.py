"""Schema formats against their reference libraries, and the schema commands of the CLI."""
