"""One rule for each kind that needs care in a restore or an export. `table.py` lists them."""
