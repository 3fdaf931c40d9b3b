"""The service runner: starts, watches and stops the services (docs/services-internals.md)."""
