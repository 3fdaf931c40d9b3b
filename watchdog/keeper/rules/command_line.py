"""The command line of a postmaster, as `postmaster.opts` records it."""


def split(text: str) -> list[str]:
    """Return the executable and its arguments, which the server quotes but does not escape."""
    executable, _, rest = text.rstrip("\n").partition(' "')
    if not executable:
        return []
    return [executable, *(rest.removesuffix('"').split('" "') if rest else ())]
