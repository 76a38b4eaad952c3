"""The scenarios, in a folder for each subject. Its `__init__.py` may set SHAPE, CELLS and OWN_NETWORK for its cluster.

Applications write through routers, as a user who is not the administrator. A scenario ends by comparing the tables with
what the writers were told, or with twins that no workflow has touched. No duration is asserted: a time limit only ends
a wait for something that never happens.
"""

import importlib
import pkgutil
from collections.abc import Callable
from dataclasses import dataclass

from kit.stage import Stage

Play = Callable[[Stage], None]


@dataclass
class Scenario:
    play: Play
    # The number of replica sets and of tablets in each, if it needs a new cluster of its own.
    own_cluster: tuple[int, int] | None
    # Further settings for the servers of that cluster.
    my_cnf: tuple[str, ...]
    # It leaves a cluster that cannot be healed.
    comes_last: bool

    @property
    def name(self) -> str:
        """SUBJECT/FILE/FUNCTION."""
        return "/".join((*self.play.__module__.split(".")[-2:], self.play.__name__))

    @property
    def subject(self) -> str:
        return self.name.split("/")[0]


SCENARIOS: list[Scenario] = []


def scenario(own_cluster: tuple[int, int] | None = None, my_cnf: tuple[str, ...] = (), comes_last: bool = False) -> Callable[[Play], Play]:
    if my_cnf and not own_cluster:
        raise ValueError("my_cnf needs own_cluster")

    def register(play: Play) -> Play:
        SCENARIOS.append(Scenario(play, own_cluster, my_cnf, comes_last))
        return play

    return register


def load() -> list[Scenario]:
    for module in pkgutil.walk_packages(__path__, f"{__name__}."):
        importlib.import_module(module.name)
    return sorted(SCENARIOS, key=lambda it: (it.subject, it.comes_last, it.play.__module__))


def named(scenarios: list[Scenario], name: str) -> list[Scenario]:
    """By a subject, by SUBJECT/FILE, by a whole name, or else by a part of the function's name."""
    return [it for it in scenarios if f"{it.name}/".startswith(f"{name}/")] or [it for it in scenarios if name in it.play.__name__]
