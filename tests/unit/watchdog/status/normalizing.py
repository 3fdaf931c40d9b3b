"""Lets tests pass a raw status reply to a function that expects a normalized one."""

from watchdog.status.parse import normalize


def normalizing(function):
    return lambda body, *arguments, **options: function(normalize(body), *arguments, **options)
