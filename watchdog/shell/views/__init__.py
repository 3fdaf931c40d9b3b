"""Replies of the control socket that describe the node. Pure."""
