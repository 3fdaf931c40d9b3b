"""Entry point of the demo's observer process; run with `python -m`, never imported."""

from watchdog.cli.demo.observer import main

if __name__ == "__main__":
    main()
