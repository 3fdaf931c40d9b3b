"""Starts the observing process. Nothing imports this module: it is run by its name."""

from watchdog.cli.demo.observer_loop import main

if __name__ == "__main__":
    main()
