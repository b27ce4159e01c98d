"""A cluster whose data sources can be wrong, and the loop that must manage it anyway."""
