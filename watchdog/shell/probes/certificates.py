"""Decides whether a served certificate is due for renewal."""

import re
from datetime import UTC, datetime, timedelta
from typing import Final

from watchdog.core.readiness.probes import EndingCertificate

NOTICE_MAX: Final = timedelta(days=14)
NOTICE_SHARE: Final = 0.1
"""The share of the lifetime from which to warn. Some certificates are valid for only hours."""
_VALIDITY: Final = re.compile(rb"\x30\x1e\x17\x0d(\d{12})Z\x17\x0d(\d{12})Z")
"""Matches the validity period in DER, as `ssl` decodes only certificates of a known issuer.

It matches only dates before 2050, which are encoded as UTCTime (RFC 5280, 4.1.2.5).
"""


def ending(certificate: bytes, target: str, wall_ms: int) -> EndingCertificate | None:
    found = _VALIDITY.search(certificate)
    try:
        begin, end = map(_time, found.groups() if found else ())
    except ValueError:
        return None
    now = datetime.fromtimestamp(wall_ms / 1000, UTC)
    if end - now >= min(NOTICE_MAX, (end - begin) * NOTICE_SHARE) and end >= now:
        return None
    return {"target": target, "ends_at": f"{end:%Y-%m-%d %H:%M} UTC", "has_expired": end < now}


def _time(digits: bytes) -> datetime:
    text = digits.decode()
    return datetime.fromisoformat(f"{20 if text < '50' else 19}{text[:6]}T{text[6:]}Z")
