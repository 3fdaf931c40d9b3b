"""Entry point for `python -m watchdog`, which is equivalent to the command `quorumdog`."""

from watchdog.cli import main

if __name__ == "__main__":
    main()
