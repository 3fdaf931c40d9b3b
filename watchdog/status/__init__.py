"""The status of a node, as the command line, the web page and the metrics read it."""
