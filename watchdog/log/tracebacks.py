"""Formats an exception for the log, even if no file can be opened."""

import traceback


def traceback_text(error: BaseException, last: int = 0) -> str:
    """Return the traceback, with only the `last` frames if that is not 0.

    Python imports modules to format it. If that fails, there are no source lines and no causes.
    """
    try:
        return "".join(traceback.format_exception(error, limit=-last or None))
    except (OSError, ImportError):
        frames = [
            f'  File "{frame.f_code.co_filename}", line {line}, in {frame.f_code.co_name}\n'
            for frame, line in traceback.walk_tb(error.__traceback__)
        ]
        text = repr(error.exceptions) if isinstance(error, BaseExceptionGroup) else error
        return f"{''.join(frames[-last:])}{type(error).__name__}: {text}\n"
