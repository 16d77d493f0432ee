"""The web console, over plain HTTP and in Chromium."""
