"""Activities that take, verify, copy and delete backups, and check their health."""
