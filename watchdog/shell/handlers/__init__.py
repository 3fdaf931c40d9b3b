"""Handlers for requests on the control socket."""
