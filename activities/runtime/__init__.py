"""How functions run as activities: the interceptor and the decorators."""
