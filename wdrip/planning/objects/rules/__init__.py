"""One rule for each kind that needs special handling in a restore or an export. `table.py` lists them."""
