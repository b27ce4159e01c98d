"""The local stack of `wdrip up`: Temporal, the local cloud and a worker, with one state directory."""
