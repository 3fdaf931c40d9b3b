"""The service runner: starts, monitors and stops services (docs/services-internals.md)."""
