"""Decisions about moving clusters between versions of wdrip."""
