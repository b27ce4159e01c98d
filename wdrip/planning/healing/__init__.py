"""What healing of masters and pools shares: symptoms, remediations and circuit breakers."""
