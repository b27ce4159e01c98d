"""The decision of one reconcile pass: which planner's step runs next."""
