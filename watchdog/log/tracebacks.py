"""Formats an exception for the log, even if no file can be opened."""

import traceback


def traceback_text(error: BaseException, limit: int | None = None) -> str:
    """Return the usual traceback. Python imports modules for it, so there is a plain fallback."""
    try:
        return "".join(traceback.format_exception(error, limit=limit))
    except (OSError, ImportError):
        frames = (
            f'  File "{frame.f_code.co_filename}", line {line}, in {frame.f_code.co_name}\n'
            for frame, line in traceback.walk_tb(error.__traceback__)
        )
        return f"{''.join(frames)}{error!r}\n"
