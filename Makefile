# wdrip: everything that a developer or CI runs here. `make help` lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
BIN := .venv/bin

.PHONY: help setup lint format test test-fast test-long bench demo down docs site site-serve pictures wheel lock clean

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 14

setup: ## create .venv with the pinned dependencies and the wdrip command
	@hack/setup.sh

demo: setup ## create a real cluster on this machine, and leave it running
	@hack/demo.sh

down: ## stop what `make demo` started and remove its state
	@hack/down.sh

lint: setup ## ruff, mypy, import-linter, shellcheck
	@hack/lint.sh

format: setup ## let ruff format and fix what it can
	@$(BIN)/ruff check --fix --quiet . ; $(BIN)/ruff format .

test-fast: setup ## lint and the fast tests, which need no real machine
	@hack/test.sh fast

test: setup ## all that test-fast runs, the slow tests, and the shorter tests on real machines; fails when any part cannot run
	@hack/test.sh all

test-long: setup ## the longer tests, in parts of at most 40 minutes: PART=list, PART="pools healing", PART=histories HOURS=8
	@$(BIN)/python -m tests.long_parts --hours "$(HOURS)" -- $(PART)

bench: setup ## the figures as a table; some of them: make bench PARTS="create backup"
	@hack/bench.sh $(PARTS)

docs: setup ## regenerate the references of configuration and conditions
	@$(BIN)/python hack/configuration_reference.py docs/reference/configuration.md
	@$(BIN)/python hack/conditions_reference.py docs/reference/conditions.md

site: setup ## build the documentation site in build/site
	@hack/site.sh build --strict

site-serve: setup ## serve the documentation site on http://127.0.0.1:8000
	@hack/site.sh serve

pictures: setup ## run the tutorial on real machines, and write its output and pictures into the manual
	@hack/prepare-machines.sh 1.37.3
	@$(BIN)/python -m hack.pictures capture render check

wheel: setup ## build the wheel into dist/
	@rm -rf build/lib
	@$(BIN)/python -m pip --disable-pip-version-check wheel --quiet --no-deps --no-build-isolation --wheel-dir dist .

lock: setup ## pin the dependencies again from requirements/*.in
	@hack/lock.sh

clean: ## remove .venv and what tools left in the tree (the cached image and packages stay)
	@rm -rf .venv .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache build *.egg-info
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +
