"""What runs on the machines, and what removing a machine would cost."""
