"""Converts the documents that earlier releases stored to today's shape, when they are read.

There is one module for each kind of document. A migration takes parsed JSON, leaves its argument unchanged,
and returns a current document as it is. The document's model calls it before validation.
"""
