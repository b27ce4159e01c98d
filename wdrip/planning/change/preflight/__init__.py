"""The rules that find what would make a change fail, before it begins."""
