"""Long lists of VIPs for tests and benchmarks."""

from watchdog.cli.demo.lab import VIP


def many_vips(count: int) -> tuple[str, ...]:
    """Return `count` VIPs, half of them IPv6. The observer's client uses the first."""
    others = (
        f"2001:db8:7::{number:x}/64" if number % 2 else f"198.51.100.{number // 2}/24"
        for number in range(1, count)
    )
    return (f"{VIP}/24", *others)
