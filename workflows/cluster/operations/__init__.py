"""Long operations: `base` has the interface, and each other module has one operation."""
