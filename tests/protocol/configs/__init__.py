"""Checks that each supported config has its documented effect."""
