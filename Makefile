# Run `make` to list the targets.
# `make demo` and `make test` set up their prerequisites on the first run.

PYTHON ?= $(firstword $(foreach p,python3 python3.15 python3.14 python3.13 python3.12 python3.11,$(shell $p -c \
	'import sys; print(sys.executable if sys.version_info >= (3, 11) else "")' 2>/dev/null)) python3)
VENV := .venv
PY := $(VENV)/bin/python
STAMP := $(VENV)/.complete
HOURS ?= 100
JOBS ?= 2
WORKERS ?= 3
INPUTS ?= 200000
MUTANTS ?= 100
RULES ?= postgresql $(if $(FILES),,services election two-node guardian)
ARGS ?=
MARKER ?=
# Parts of `check` and `test` to omit, such as "mypy simulation".
OMIT :=
# Each user has a cache directory, so that `make test` still works after `sudo make test`.
OWN_CACHE := .uid$(shell id -u)_cache
# The tests that this machine does not permit (tests/needs.py). A commit may run `check` during `test`.
LEFT_OUT ?= $(OWN_CACHE)/left-out
test check: export LEFT_OUT = $(OWN_CACHE)/left-out-$@
# Otherwise every run of pytest compiles all tests again.
unexport PYTHONDONTWRITEBYTECODE
SHELL_FILES := $(shell grep -lE "^.!/bin/(ba)?sh" scripts/* packaging/* packaging/*/* .ci/* \
	tests/*/*.sh watchdog/resources/agents/*.sh 2>/dev/null)

.PHONY: help setup demo test newcomers long all check slow fix sim golden planted system boot kernels databases servers fuzz nemesis \
	bench delays cover install uninstall deb rpm packages soak mutate docs extended repeat
.DEFAULT_GOAL := help
# Targets run one at a time, even with -j. Only the parts of `check` and `test` run in parallel.
ifeq ($(filter part-%,$(MAKECMDGOALS)),)
.NOTPARALLEL:
endif
# With more parts at once than CPUs, each needs more CPU time.
parts = $(if $(filter-out $(OMIT),$1),$(MAKE) --no-print-directory --jobs=$(shell nproc) \
	--output-sync=target $(addprefix part-,$(filter-out $(OMIT),$1)))

help: ## list these commands
	@sed -n 's/^\([a-z]*\):.*## /\1|/p' $(MAKEFILE_LIST) | awk -F'|' '{printf "make %-10s %s\n", $$1, $$2}'

# Only the daemon's libraries are compiled in advance: its unprivileged processes cannot store bytecode.
# tests/newcomer.py reads the reports.
$(STAMP): requirements.lock requirements-dev.lock pyproject.toml packaging/prerequisites.sh
	@sh packaging/prerequisites.sh $(PYTHON) venv
	@echo "Setting up $(VENV) from the lock files"
	@test -x $(PY) || $(PYTHON) -m venv $(VENV)
	@$(PY) -m pip install -q --disable-pip-version-check --require-hashes \
		--report $(VENV)/installed.json -r requirements.lock
	@$(PY) -m pip install -q --disable-pip-version-check --require-hashes --no-compile \
		--report $(VENV)/installed-dev.json -r requirements.lock -r requirements-dev.lock
	@$(PY) -m pip install -q --disable-pip-version-check --no-deps --no-build-isolation \
		--config-settings editable_mode=compat -e .
	@touch $@

# moto and the providers' libraries are large, and only the system tests need them.
$(VENV)/.providers: $(STAMP) requirements-providers.lock
	@$(PY) -m pip install -q --disable-pip-version-check --require-hashes \
		-r requirements.lock -r requirements-providers.lock
	@touch $@

setup: $(STAMP) ## virtual environment, editable install, git hook that runs `make check`
	@hooks=$$(git rev-parse --git-path hooks 2>/dev/null) || exit 0; hook=$$hooks/pre-commit; \
		test -e $$hook || { mkdir -p $$hooks && printf '#!/bin/sh\nexec make check\n' > $$hook && \
		chmod +x $$hook; }

demo: $(STAMP) ## three real nodes, faults, measured outages (ARGS=--stay keeps them running)
	@sh packaging/prerequisites.sh --optional $(PYTHON) network
	@$(VENV)/bin/quorumdog demo $(ARGS)

# The parts that only compute run together. Each part with real timeouts has the machine for itself.
test: $(STAMP) ## `check`, integration tests, scenarios, a simulation, a real cluster for each guarantee
	@sh packaging/prerequisites.sh --optional $(PYTHON) check network
	@rm -f $(LEFT_OUT)
	+@$(call parts,ruff)
	+@$(call parts,$(CHECK_PARTS) scenarios simulation)
	@for part in $(filter-out $(OMIT),integration promises); do \
		$(MAKE) --no-print-directory part-$$part || exit; done
	@$(PY) -m tests.needs report $(LEFT_OUT) $(OMIT)

NEWCOMERS ?= user container capabilities

newcomers: $(STAMP) ## `demo` and `test` in new clones, as an ordinary user and as restricted roots (as root)
	@sh packaging/prerequisites.sh $(PYTHON) check network
	for newcomer in $(NEWCOMERS); do $(PY) -m tests.newcomer $$newcomer OMIT="$(OMIT)" || exit; done

all: test long ## `test`, then `long`

# tests/suites/plans.py lists what these two run.
long: $(STAMP) ## what `test` omits: slow tests, planted bugs, other system tests, fuzzing, 100 hours
	@exec $(PY) -m tests.suites long

extended: $(STAMP) ## the suites that CI omits; continues where it stopped (as root; SUITES="boot sim-*")
	@set -f; exec $(PY) -m tests.suites extended $(SUITES) $(ARGS)

TIMES ?= 10

repeat: $(STAMP) ## the system and integration tests changed SINCE=commit, TIMES=10 times under CPU load
	@exec $(PY) -m tests.suites.repeat --since="$(SINCE)" --times="$(TIMES)" $(TESTS)

FAST := tests/conventions tests/unit tests/wire tests/compatibility tests/scenarios tests/integration
HUNG := -o faulthandler_exit_on_timeout=true

check: $(STAMP) ## formatter, linters, types; unit, wire, compatibility and convention tests
	@sh packaging/prerequisites.sh --optional $(PYTHON) check network
	@rm -f $(LEFT_OUT)
	+@$(call parts,ruff)
	+@$(call parts,$(CHECK_PARTS))
	@$(PY) -m tests.needs report $(LEFT_OUT) $(OMIT)

# The parts split the tests by directory, because each xdist worker would collect all of them.
# The longest come first.
CHECK_PARTS := unit-1 unit-2 conventions mypy shellcheck
# These test only pure rules, so .ci/run does not repeat them without privileges.
UNIT_1 := $(addprefix tests/unit/watchdog/,core resources/postgresql/rules resources/services/rules)
# The seed of the test order is in the command line, so a failed part can be repeated.
# Nothing uses the global generator of `random`, so it is not reseeded for each test.
PYTEST = $(PY) -m pytest -q --randomly-seed=$(strip $(shell od -An -N2 -tu2 /dev/urandom)) \
	--randomly-dont-reset-seed -m "not slow" --left-out=$(LEFT_OUT) $(HUNG) $(ARGS)
# Runs a command, and then in a user namespace those of its tests that can run only there.
WHERE_PERMITTED := $(PY) -m tests.needs run $(LEFT_OUT)
part-%: export MYPY_CACHE_DIR := $(OWN_CACHE)/mypy
part-%: export RUFF_CACHE_DIR := $(OWN_CACHE)/ruff

part-ruff::
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/ruff check .

part-mypy::
	$(VENV)/bin/mypy

part-shellcheck::
	@! command -v shellcheck >/dev/null || shellcheck -x $(SHELL_FILES)

# One process, because the conventions and the compatibility tests share the parsed source tree.
part-conventions::
	$(PYTEST) tests/conventions tests/compatibility tests/wire

part-unit-1::
	$(PYTEST) $(UNIT_1)

part-unit-2::
	$(PYTEST) tests/unit $(addprefix --ignore=,$(UNIT_1))

part-integration::
	$(WHERE_PERMITTED) $(PYTEST) -n $(WORKERS) --dist worksteal tests/integration

part-scenarios::
	$(PYTEST) tests/scenarios

# The shortest run whose coverage of faults is checked. `make long` begins with the same seeds.
part-simulation::
	nice -n 19 $(PY) -m tests.simulation --hours 1 --jobs $(JOBS)

part-promises::
	$(WHERE_PERMITTED) $(PY) -m tests.system --lanes $(JOBS) -m promise --left-out=$(LEFT_OUT)

slow: slow-rules slow-others ## the tests that take more than a second of CPU time, or need real agents

# Their slow tests only compute.
COMPUTING := tests/conventions tests/compatibility $(UNIT_1)

slow-rules:: $(STAMP)
	$(PY) -m pytest -q -m slow -n $(JOBS) --dist worksteal $(COMPUTING) $(HUNG) $(ARGS)

slow-others:: $(STAMP)
	@sh packaging/prerequisites.sh $(PYTHON) agents
	$(PY) -m pytest -q -m slow $(filter-out $(COMPUTING),$(FAST)) $(addprefix --ignore=,$(UNIT_1)) $(HUNG) $(ARGS)

fix: $(STAMP) ## format, apply safe fixes, regenerate the state diagrams and reference tables
	$(VENV)/bin/ruff format .
	$(VENV)/bin/ruff check --fix .
	$(PY) -m tests.conventions.states > docs/internals/states.md
	$(PY) -m tests.conventions.keeper_phases > docs/internals/keeper-phases.md
	$(PY) -m tests.conventions.service_phases > docs/internals/service-phases.md
	$(PY) -m tests.conventions.condition_reference
	$(PY) -m tests.conventions.log_reference
	$(PY) -m tests.conventions.references
	$(PY) -m bench.matrix.pages

# The site's tools have their own environment, which no other target needs.
DOCS_VENV := build/docs-venv

$(DOCS_VENV)/.complete: requirements-docs.lock
	@sh packaging/prerequisites.sh $(PYTHON) venv
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 12) and \
		"Sphinx needs Python 3.12 or newer. Install one, then: make docs PYTHON=python3.15")'
	@echo "Setting up $(DOCS_VENV) from $<"
	@$(PYTHON) -m venv --clear $(DOCS_VENV)
	@$(DOCS_VENV)/bin/python -m pip install -q --disable-pip-version-check --no-compile --require-hashes -r $<
	@touch $@

# An incremental build would not check the links of unchanged pages.
docs: $(DOCS_VENV)/.complete ## build the manual as a searchable site in build/docs/html, and check its links
	@rm -rf build/docs
	LC_ALL=C.UTF-8 $(DOCS_VENV)/bin/python -P -m sphinx --quiet --fail-on-warning --conf-dir packaging/site \
		--doctree-dir build/docs/doctrees . build/docs/html
	@echo "Open build/docs/html/index.html in a browser."

sim: $(STAMP) ## simulate: HOURS=100 cluster-hours, or SEEDS=20000, or SEED=123 with its trace
	$(PY) -m tests.simulation $(if $(SEED),--seed $(SEED),$(if $(SEEDS),--seeds $(SEEDS),--hours $(HOURS))) \
		$(if $(SEED),,--jobs $(JOBS)) $(ARGS)

# At idle priority, a test may take any time.
planted: export PYTEST_ADDOPTS += -o faulthandler_timeout=0
planted: $(STAMP) ## plant each known bug; a checker, or a fuzzer, must find it
	$(PY) -m pytest -q -n $(JOBS) --dist worksteal tests/simulation
	$(PY) -m pytest -q -p no:randomly tests/fuzz tests/mutation

mutate: $(STAMP) ## test MUTANTS=100 (or all) mutants of each set of rules; SEED=1 repeats, RULES=services FILES=choice select
	for rules in $(RULES); do $(PY) -m tests.mutation --rules $$rules --mutants $(MUTANTS) \
		$(if $(SEED),--seed $(SEED)) $(ARGS) $(FILES) || exit; done

golden: $(STAMP) ## rewrite the scenarios' output: review the diff, explain it in the commit
	GOLDEN=rewrite $(PY) -m pytest -q -p no:randomly tests/scenarios \
		tests/unit/watchdog/resources/services/rules/test_decision_table.py

system: $(VENV)/.providers ## real processes in network namespaces (as root; MARKER=postgresql selects some)
	@sh packaging/prerequisites.sh $(PYTHON) network system bgp
	$(PY) -m tests.system --fast-start -m "$(MARKER)" $(ARGS)

boot: $(VENV)/.providers ## the unit under a real systemd, in namespaces (as root)
	@sh packaging/prerequisites.sh $(PYTHON) network system agents services deb packages
	$(PY) -m pytest -q -p no:randomly tests/boot $(ARGS)

packages: $(STAMP) ## both packages and the Ansible role on clean Debian systems; emulated arm64 (as root)
	@sh packaging/prerequisites.sh $(PYTHON) network system deb rpm packages kernels
	$(PY) -m pytest -q -p no:randomly tests/packages $(ARGS)

VERSIONS ?= 13 15 17 18
# Outside of the checkout, which the user `postgres` may not be able to read.
CACHE := /var/cache/quorumdog-tests

databases: $(STAMP) ## the PostgreSQL tests on VERSIONS="13 15 17 18" (as root; needs micromamba)
	@sh packaging/prerequisites.sh $(PYTHON) network system
	@set -e; for version in $(VERSIONS); do \
		echo "PostgreSQL $$version"; export POSTGRESQL=$(CACHE)/postgresql-$$version; \
		sh tests/system/install_postgresql.sh $$POSTGRESQL $$version; \
		$(PY) -m tests.system --fast-start -m "$(or $(MARKER),postgresql)" $(ARGS); \
	done

SERVERS ?= $(shell $(PY) -c 'from tests.suites.plans import SERVERS; print(*SERVERS)')

servers: $(STAMP) ## the tests of Redis, Valkey, MariaDB and MySQL on each version, or on SERVERS="redis-6.2" (as root; needs micromamba)
	@sh packaging/prerequisites.sh $(PYTHON) network system agents services servers
	@set -e; for server in $(SERVERS); do \
		echo "$$server"; marker=$${server%-*}; [ $$marker != valkey ] || marker=redis; \
		sh tests/system/with_server.sh $$server \
			$(PY) -m tests.system --fast-start --only tests/system/services -m $$marker $(ARGS); \
	done

# What `long` and `databases` would install between their tests. .ci/run makes these in parallel.
# apt has its own session, so that the failure of another suite cannot interrupt it halfway.
fetch-packages::
	@setsid --fork --wait sh packaging/prerequisites.sh $(PYTHON) agents network system bgp

fetch-system:: fetch-packages $(VENV)/.providers

fetch-libraries:: $(VENV)/.providers
	@for version in $(VERSIONS); do \
		sh tests/system/install_postgresql.sh $(CACHE)/postgresql-$$version $$version || exit; done

fuzz: $(STAMP) ## fuzz every parser with INPUTS=200000 inputs, and a live node
	$(PY) -m tests.fuzz --inputs $(INPUTS) --jobs $(JOBS) $(ARGS)

# `table` is tests/kernels/__main__.py. Every other part is a file of tests beside it.
PARTS ?= table $(patsubst tests/kernels/test_%.py,%,$(wildcard tests/kernels/test_*.py))
KERNEL_TESTS = $(patsubst %,tests/kernels/test_%.py,$(filter-out table,$(PARTS)))

kernels: $(STAMP) ## real kernels in virtual machines (as root; PARTS="table machine drbd")
	@sh packaging/prerequisites.sh $(PYTHON) network kernels $(if $(KERNEL_TESTS),agents deb guests)
	$(if $(filter table,$(PARTS)),$(PY) -m tests.kernels $(ARGS))
	$(if $(KERNEL_TESTS),$(PY) -m pytest -v -p no:randomly -o faulthandler_timeout=0 $(KERNEL_TESTS) $(ARGS))

nemesis: $(STAMP) ## inject every fault into clusters of real daemons (as root; ARGS="--faults 100")
	@sh packaging/prerequisites.sh $(PYTHON) network system $(if $(findstring --service,$(ARGS)),services)
	$(PY) -m tests.nemesis $(ARGS)

soak: $(STAMP) ## every timing profile under tenfold CPU overload (as root)
	@sh packaging/prerequisites.sh $(PYTHON) network system
	$(PY) -m tests.soak $(ARGS)

bench: $(STAMP) ## measure outages, idle cost and scaling; compare with goals and other products (as root)
	@sh packaging/prerequisites.sh $(PYTHON) network system agents services peers bgp
	$(PY) -m bench $(ARGS)
	@$(if $(ARGS),,! command -v micromamba >/dev/null || $(MAKE) delays)

delays: $(STAMP) ## the benchmark `postgres delays` on PostgreSQL 18.3 (as root)
	sh tests/system/install_postgresql.sh $(CACHE)/postgresql-18.3 18.3
	POSTGRESQL=$(CACHE)/postgresql-18.3 $(PY) -m bench --only 'postgres delays' $(ARGS)

install: ## install or upgrade (as root); DESTDIR=/stage stages the files there
	@sh packaging/prerequisites.sh $(PYTHON) venv
	@DESTDIR=$(DESTDIR) sh packaging/install.sh $(PYTHON)

uninstall: ## uninstall, but keep configuration and data (PURGE=1 deletes them)
	@DESTDIR=$(DESTDIR) PURGE=$(PURGE) sh packaging/uninstall.sh

deb: ## build ./quorumdog_*.deb for Debian 12 and 13 (ARCH=arm64 for another architecture)
	@sh packaging/prerequisites.sh $(PYTHON) venv deb
	@sh packaging/deb.sh $(PYTHON)

rpm: ## build ./quorumdog-*.rpm from the same files
	@sh packaging/prerequisites.sh $(PYTHON) venv rpm
	@sh packaging/rpm.sh $(PYTHON)

# Every Python process of this environment is traced (tests/tracing.py).
TRACED := $(VENV)/traced
# The system tests of the programs that no unit or integration test can run in its own process.
TRACED_TESTS := \
	$(patsubst %,tests/system/guardian/test_%.py,helpers plan_change provider_call scripts) \
	$(patsubst %,tests/system/postgresql/test_%.py,admin clone drift prepare readiness rejoin) \
	$(patsubst %,tests/system/services/test_%.py,commands promotion reload worker) \
	tests/system/operations/test_reload.py
# The tracer starts a thread in each fork, so Python warns when an agent's proxy forks again.
TRACED_WARNING := ignore::DeprecationWarning:watchdog.resources.agents.running

cover: $(STAMP) ## branch coverage of core and wire, then of the rest (as root)
	@sh packaging/prerequisites.sh $(PYTHON) check agents
	$(VENV)/bin/coverage run -m pytest -q -m "not slow" tests/unit tests/wire tests/compatibility tests/scenarios $(ARGS)
	$(VENV)/bin/coverage run --append -m pytest -q tests/integration $(ARGS)
	$(VENV)/bin/coverage report --include='watchdog/core/*,watchdog/wire/*' --fail-under=100
	@sh packaging/prerequisites.sh $(PYTHON) network system
	@rm -rf $(TRACED)
	@$(MAKE) --no-print-directory VENV=$(TRACED) $(TRACED)/.complete
	@mkdir -m 1777 $(TRACED)/arcs
	@cd $(TRACED)/lib/*/site-packages && echo 'import tests.tracing; tests.tracing.start()' >tracing.pth
	$(TRACED)/bin/python -m pytest -q -W $(TRACED_WARNING) $(TRACED_TESTS) $(ARGS)
	$(PY) -m tests.tracing $(TRACED)/arcs
	$(VENV)/bin/coverage report --precision=1 --fail-under=90
