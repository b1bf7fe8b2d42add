# `make help` lists the targets. Try `make up` first.

.DEFAULT_GOAL := help
.PHONY: help up down wipe status build lint check test test-unit test-integration test-e2e test-faults \
  test-faults-smoke test-redis test-volume test-kubernetes test-kubernetes-smoke test-all coverage image demo \
  demo-down sim faults bench bench-overload fmt clean node

# Nodes of the local cluster, 1 to 9. If unset: as stored, else 3.
NODES ?=
# How long `make faults` runs; 0.1 is six minutes.
HOURS ?= 1
# Where the image goes, without a tag.
IMAGE ?=
# Passed on, e.g. make sim ARGS="--seed 7" or make test ARGS="--grep quorum".
ARGS ?=
# Test files to run instead of a whole suite, e.g. make test FILE=test/unit/client/entry.test.ts.
FILE ?=
# How many test files run at once.
JOBS ?= $(shell node -p 'os.availableParallelism()')

DYNAMOKV := ./dynamokv
PACKAGES := node_modules/.package-lock.json
MOCHA := node_modules/.bin/mocha
UNIT := test/unit test/paper test/architecture test/simulator
# The test files of a directory, unless FILE names others.
files = $(or $(FILE),$(shell find test/$(1) -name '*.test.ts' | sort))
IN_NAMESPACES = test/in-lanes.sh $(JOBS) 'node test/private-network.ts'
WITH_KUBERNETES := test/kubernetes/harness/with-cluster.sh
export MOCHA_ARGS = $(ARGS)

# npm looks for its machine-wide settings, such as a proxy, beside the Node.js that runs it. Keep the installed one's.
export npm_config_globalconfig := $(shell npm config get globalconfig 2>/dev/null)
# Prefer the Node.js that `./install.sh node` may have fetched. Without SHELL, the make of macOS ignores this PATH.
SHELL := bash
export PATH := $(CURDIR)/tools/node/node_modules/.bin:$(PATH)

help: ## Show this help
	@awk 'BEGIN {FS = ":.*## "; print "Usage: make TARGET [NODES=3]\n"} \
	  /^[a-z0-9-]+:.*## / {printf "  %-22s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

up: build ## Start a cluster of NODES=3 nodes on this machine, or let it grow or shrink to that, and wait until it serves
	@$(DYNAMOKV) local up $(if $(NODES),--nodes $(NODES))

down: dist/cli/main.js ## Stop the cluster; a later `make up` finds its data
	@$(DYNAMOKV) local down

wipe: dist/cli/main.js ## Stop the cluster and delete its data
	@$(DYNAMOKV) local wipe

status: dist/cli/main.js ## Show the state of the cluster's nodes
	@$(DYNAMOKV) local status
	@$(DYNAMOKV) status

build: $(PACKAGES) ## Install the npm packages and compile
	@npm run --silent compile

lint: $(PACKAGES) ## Check format, types and lint rules
	@echo "checking format, types and lint rules"
	@npm run --silent format:check & npm run --silent typecheck && npm run --silent lint; linted=$$?; wait $$! && exit $$linted

check: lint ## Run lint and the unit tests, except the slow *.long.test.ts
	@$(MOCHA) --parallel --jobs $(JOBS) --reporter dot --ignore '**/*.long.test.ts' $(ARGS) $(UNIT)

test: $(PACKAGES) ## Run lint, test-unit and test-integration, or only FILE=path/to/file.test.ts
ifdef FILE
	@$(MOCHA) $(ARGS) $(FILE)
else
	@$(MAKE) --no-print-directory -j1 lint test-unit test-integration
endif

test-unit: $(PACKAGES) ## Run the unit tests, and the simulator with fixed seeds
	@$(MOCHA) --parallel --jobs $(JOBS) --reporter dot $(ARGS) $(or $(FILE),$(UNIT))

test-integration: $(PACKAGES) ## Run real nodes on free loopback ports
	@$(MOCHA) --parallel --jobs $(JOBS) $(ARGS) $(or $(FILE),test/integration)

test-e2e: build ## Test the console, the Python client, S3, examples and docs (needs: sudo ./install.sh e2e)
	@./install.sh --check e2e
	@failed=0; $(IN_NAMESPACES) $(call files,e2e) || failed=1; \
	  for check in $(if $(FILE),,client/python/check.sh common/api/openapi/check.sh); do $$check || failed=1; done; \
	  exit $$failed

test-faults: build ## Kill, partition and corrupt real nodes (needs: sudo ./install.sh faults)
	@./install.sh --check faults
	@$(IN_NAMESPACES) $(call files,faults)

test-faults-smoke: build ## Run a short set of those tests (needs: sudo ./install.sh namespaces)
	@./install.sh --check namespaces
	@$(IN_NAMESPACES) test/faults/{network-partition,hinted-handoff,one-node-down,durability,durability-power-loss}.test.ts

# These two suites load every core, so their files run one at a time.
test-redis test-volume: JOBS = 1

test-redis: build ## Run Redis clients and web frameworks against real nodes (needs: sudo ./install.sh redis)
	@./install.sh --check redis
	@test/redis/install.sh
	@MOCHA_ARGS="--timeout 20m $$MOCHA_ARGS" $(IN_NAMESPACES) $(call files,redis)

test-volume: build ## Test expiry, scans and exports with a million keys (needs: sudo ./install.sh namespaces)
	@./install.sh --check namespaces
	@MOCHA_ARGS="--timeout 40m $$MOCHA_ARGS" $(IN_NAMESPACES) $(call files,volume)

# idle-operator comes first, because it measures an operator that has done nothing else.
IDLE_OPERATOR := test/kubernetes/idle-operator.test.ts
test-kubernetes: build ## Test the operator and the chart (needs: root, micromamba, sudo ./install.sh kubernetes)
	@TEST_LANES=$${TEST_LANES:-$(if $(FILE),1,2)} $(WITH_KUBERNETES) \
	  bash -c 'test/in-lanes.sh $$TEST_LANES test/kubernetes/harness/in-lane.sh "$$@"' bash \
	  $(or $(FILE),$(IDLE_OPERATOR) $(filter-out $(IDLE_OPERATOR),$(call files,kubernetes)))

test-kubernetes-smoke: build ## Install, put and get, scale, restart (needs the same)
	@DYNAMOKV_TEST_MATERIAL= $(WITH_KUBERNETES) $(MOCHA) $(ARGS) test/kubernetes/smoke.test.ts

SUITES ?= test test-e2e test-faults test-redis test-kubernetes
test-all: export PROPERTY_SCALE ?= 4
test-all: ## Run test, test-e2e, test-faults, test-redis and test-kubernetes (needs: root, sudo ./install.sh all)
	@summary=; for suite in $(SUITES); do \
	  SECONDS=0; echo "### make $$suite"; \
	  if $(MAKE) --no-print-directory $$suite; then result=passed; else result=FAILED; fi; \
	  summary+="$$result  make $$suite ($$SECONDS s)"$$'\n'; \
	done; printf '\n%s' "$$summary"; [[ $$summary != *FAILED* ]]

coverage: $(PACKAGES) ## Measure the coverage of the unit tests, or of FILE, and write coverage/index.html
	@node_modules/.bin/c8 $(MOCHA) --reporter dot --timeout 10m $(ARGS) $(or $(FILE),test/unit test/paper)

image: ## Build the image and push it to a registry: make image IMAGE=registry.example.com/team/dynamokv
	@deploy/image.sh "$(IMAGE)" $(ARGS)

demo: build ## Start a throwaway Kubernetes with the operator and a cluster on this machine, and leave it running
	@test/kubernetes/harness/demo.sh

demo-down: ## Stop and remove what `make demo` started
	@test/kubernetes/harness/down.sh

sim: $(PACKAGES) ## Run the simulator, e.g. make sim ARGS="--seed 7"
	@npm run sim -- $(ARGS)

faults: $(PACKAGES) ## Inject faults into real clusters for HOURS=1 and update the table in docs/explanation/reliability.md
	@npm run --silent faults -- --hours $(HOURS) $(ARGS)

bench: $(PACKAGES) ## Run the benchmarks
	@npm run bench -- $(ARGS)

bench-overload: $(PACKAGES) ## Ask a cluster for up to twice what it can do, and see what it does
	@npm run bench:overload -- $(ARGS)

fmt: $(PACKAGES) ## Format all files
	@npm run format

clean: ## Delete what was compiled (the local cluster's data stays)
	rm -rf dist coverage

# Runs only if nothing is compiled yet, so that a cluster can be stopped even while the sources are broken.
dist/cli/main.js:
	@$(MAKE) --no-print-directory build

# npm itself writes this file at the end of an installation. If it is older than package-lock.json, the
# packages are installed again.
$(PACKAGES): package-lock.json | node
	@echo "installing packages into node_modules (npm ci)"
	@npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error
	@touch $@

node:
	@./install.sh node
