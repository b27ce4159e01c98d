"""What runs on a machine: scripts, systemd units, and the code that renders them and parses their output."""
