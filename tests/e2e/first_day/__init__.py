"""Stand-ins for a new user's host, and for the sites that it downloads from."""
