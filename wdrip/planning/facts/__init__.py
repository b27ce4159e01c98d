"""The facts that several planners derive from an observation and the memory."""
