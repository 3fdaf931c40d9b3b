"""What the fork server does once, so that no command has to: imports, and building validators."""

import gc
import importlib
import pkgutil

from pydantic import BaseModel

from watchdog import cli


def _build(base: type[BaseModel]) -> None:
    for model in base.__subclasses__():
        model.model_rebuild()
        _build(model)


for module in pkgutil.walk_packages(cli.__path__, f"{cli.__name__}."):
    if module.name != "watchdog.cli.reread":  # importing it runs it
        importlib.import_module(module.name)
_build(BaseModel)
gc.collect()
gc.freeze()  # a collection in a fork would copy all pages
