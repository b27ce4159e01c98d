"""Data: what users ask for, what is observed and stored, and what wdrip reports."""
