# You can also run each target's commands directly. Environment variables:
#   CLUSTER          local (default): a cluster on this machine; current: your kubeconfig context; kind
#   BACKLOT_CLUSTER  the local cluster's name (default: dev)
#   BACKLOT_KUBERNETES  the Kubernetes version of a new local cluster: `oldest`, or a version such as 1.32.3
#   BACKLOT_CACHE    the directory for build output and runtime state (default: ~/.cache/backlot)

.DEFAULT_GOAL := help
.PHONY: preflight push sign help demo demo-fleet clean-fleet check test qualify lint unit install generate docs docs-serve cluster clean-cluster dist images

# A prebuilt xtask can replace Cargo in demo, push and sign.
XTASK ?= cargo xtask
TYPE_OPTIONS = $(if $(filter all,$(TYPES)),--all-types,$(addprefix --type=,$(TYPES)))

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

preflight: ## Check the prerequisites, and list what `demo` installs and changes
	@dev/preflight

demo: preflight ## Run two engines with one operator; needs root, or CLUSTER=kind, or CLUSTER=current REGISTRY=...
	$(XTASK) demo $(TYPE_OPTIONS)

demo-fleet: ## Demonstrate a hub with two clusters: fleet view, console, rollout, mirrors, site outage and switchovers
	@CLUSTER=local dev/preflight rust cluster images tests
	cargo xtask demo-fleet

clean-fleet: ## Remove the clusters of demo-fleet
	for site in east west; do cargo xtask cluster down --name demo-$$site || exit 1; done

check: ## Run the lints and the unit tests that your changes can affect
	cargo xtask check

test: ## What CI runs: the documentation build, lints, all unit tests and short tests with real engines on local clusters (needs root)
	@CLUSTER=local dev/preflight rust cluster images tests
	$(MAKE) docs
	cargo xtask test

qualify: ## Run the long tests that have no current result; ONLY="filter ..." and BUDGET=90m limit the run (needs root)
	@CLUSTER=local dev/preflight rust cluster images tests
	cargo xtask qualify $(ONLY) $(if $(BUDGET),--budget $(BUDGET))

lint: ## Check formatting, lints, workflows and dependencies
	cargo xtask lint

unit: ## Run the unit and simulation tests
	cargo xtask unit

install: ## Build the images, and install the operator and the classes with short tests on the development cluster
	cargo xtask install

generate: ## Write generated files: CRDs, JSON Schemas, reference pages, tables
	UPDATE_GENERATED=1 cargo test --test generated
	UPDATE_GENERATED=1 cargo test --bin xtask --bin backlot generated
	UPDATE_GENERATED=1 dev/docs/run dev/docs/generate.py

docs: ## Build the documentation site in target/site; fails on broken links and stale references
	dev/docs/run dev/docs/generate.py
	dev/docs/run -m mkdocs build --strict

docs-serve: ## Serve the documentation site, with search, at http://127.0.0.1:8000
	dev/docs/run -m mkdocs serve

cluster: ## Build and start the development cluster, or restart its stopped components
	@dev/preflight rust cluster
	cargo xtask cluster up

clean-cluster: ## Remove the cluster and all its data
	cargo xtask cluster down

dist: ## Build the static `backlot` and `backlot-image` binaries, with checksums and SBOMs
	cargo xtask dist

push: ## Publish images and chart: REGISTRY=host/path [TYPES=a,b|all] [PLATFORMS=linux/amd64,linux/arm64] [VERSION=x.y.z]
	$(XTASK) push $(TYPE_OPTIONS) $(addprefix --version=,$(VERSION))

sign: ## Sign the results of push and dist with cosign: keyless, or with COSIGN_KEY=file
	$(XTASK) sign

images: ## Build every container image that changed
	cargo xtask image build --all
