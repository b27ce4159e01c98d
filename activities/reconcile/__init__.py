"""The reconcile pass: observe a cluster, decide, and write its status."""
