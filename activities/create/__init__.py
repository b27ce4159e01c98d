"""Activities that turn a configuration into a running cluster."""
