"""The options and the dialogues that several commands share."""
