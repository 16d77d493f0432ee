"""`ottla topic export`, `import` and `replay`."""
