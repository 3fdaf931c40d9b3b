"""The service runner: starts, monitors and stops services (docs/internals/services.md)."""
