# What people type. Each target calls an npm script or the dynamokv command, which does the work.
# Try `make up` first.

.DEFAULT_GOAL := help
.PHONY: node help up down wipe status build check test test-faults test-redis test-kubernetes image demo demo-down sim faults bench bench-overload fmt clean

# Nodes of the local cluster, 1 to 9. If unset: as stored, else 3.
NODES ?=
# How long `make faults` runs; 0.1 is six minutes.
HOURS ?= 1
# Where the image goes, without a tag.
IMAGE ?=
# Passed on, e.g. make sim ARGS="--seed 7".
ARGS ?=

DYNAMOKV := ./dynamokv

# Prefer the Node.js that `./install.sh node` may have fetched. Without SHELL, the make of macOS ignores this PATH.
SHELL := bash
export PATH := $(CURDIR)/tools/node/node_modules/.bin:$(PATH)

help: ## Show this help
	@awk 'BEGIN {FS = ":.*## "; print "Usage: make TARGET [NODES=3]\n"} \
	  /^[a-z-]+:.*## / {printf "  %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

up: build ## Start a cluster of NODES=3 nodes on this machine, or let it grow or shrink to that, and wait until it serves
	@$(DYNAMOKV) local up $(if $(NODES),--nodes $(NODES))

down: dist/client/cli/main.js ## Stop the cluster; a later `make up` finds its data
	@$(DYNAMOKV) local down

wipe: dist/client/cli/main.js ## Stop the cluster and delete its data
	@$(DYNAMOKV) local wipe

status: dist/client/cli/main.js ## Show the state of the cluster's nodes
	@$(DYNAMOKV) local status
	@$(DYNAMOKV) status

build: node_modules/.package-lock.json ## Install what is missing and compile
	@npm run --silent build
	@chmod +x dist/client/cli/main.js

check: node_modules/.package-lock.json ## Run the quick tests, and check format, types and lint: before each commit
	@npm run check

test: node_modules/.package-lock.json ## Install what is missing, and run all tests but the two kinds below
	@./install.sh test-tools || true
	@npm test

test-faults: node_modules/.package-lock.json ## Kill, cut off and damage real nodes, and look whether anything is lost
	@./install.sh test-tools || true
	@npm run --silent test:faults

test-redis: node_modules/.package-lock.json ## Run Redis clients and web frameworks against real nodes, with faults
	@./install.sh redis-clients
	@npm run --silent test:redis

test-kubernetes: node_modules/.package-lock.json ## Run the tests that need a Kubernetes: KUBECONFIG's, else a throwaway one
	@npm run --silent test:kubernetes

image: ## Build the image and push it to a registry: make image IMAGE=registry.example.com/team/dynamokv
	@deploy/image.sh "$(IMAGE)" $(ARGS)

demo: build ## Start a throwaway Kubernetes with the operator and a cluster on this machine, and leave it running
	@test/kubernetes/rig/demo.sh

demo-down: ## Stop and remove what `make demo` started
	@test/kubernetes/rig/down.sh

sim: node_modules/.package-lock.json ## Run the simulator, e.g. make sim ARGS="--seed 7"
	@npm run sim -- $(ARGS)

faults: node_modules/.package-lock.json ## Do real faults to real clusters for HOURS=1 and write docs/explanation/reliability.md
	@npm run --silent faults -- --hours $(HOURS) $(ARGS)

bench: node_modules/.package-lock.json ## Run the benchmarks
	@npm run bench -- $(ARGS)

bench-overload: node_modules/.package-lock.json ## Ask a cluster for up to twice what it can do, and see what it does
	@npm run bench:overload -- $(ARGS)

fmt: node_modules/.package-lock.json ## Format all files
	@npm run format

clean: ## Delete what was compiled (the local cluster's data stays)
	rm -rf dist

# Runs only if nothing is compiled yet, so that a cluster can be stopped even while the sources are broken.
dist/client/cli/main.js:
	@$(MAKE) --no-print-directory build

# npm itself writes this file at the end of an installation. If it is older than package-lock.json, the
# packages are installed again.
node_modules/.package-lock.json: package-lock.json | node
	@echo "installing packages into node_modules (npm ci)"
	@npm ci --ignore-scripts --no-audit --no-fund --loglevel=error
	@touch $@

node:
	@./install.sh node
