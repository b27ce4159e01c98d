"""The `wdrip` command line: one module per command, each also runnable as `python -m starters.<command>`."""
