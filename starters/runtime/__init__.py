"""What every command runs on: the list of commands, exit codes, logging and the terminal."""
