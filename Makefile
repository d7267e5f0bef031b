# Every target is one command, which can be typed as well. Settings, all by environment:
#   CLUSTER          local (default): a Kubernetes made on this machine; current: that of your kubeconfig; kind
#   BACKLOT_CLUSTER  the local cluster's name (default: dev)
#   BACKLOT_CACHE    where all that is built or run is kept (default: ~/.cache/backlot)

.DEFAULT_GOAL := help
.PHONY: demo-fleet clean-fleet e2e-fleet e2e-links store-test conform-test dist help demo test check lint unit e2e e2e-all install generate cluster clean-cluster cluster-test csi-test images image-test image-test-all

DENY_VERSION = 0.22.2
DENY = $(or $(BACKLOT_CACHE),$(HOME)/.cache/backlot)/tools/cargo-deny-$(DENY_VERSION)/bin/cargo-deny

VERSITYGW_VERSION = v1.8.0
VERSITYGW = $(or $(BACKLOT_CACHE),$(HOME)/.cache/backlot)/tools/versitygw-$(VERSITYGW_VERSION)/versitygw

FAKE_GCS_VERSION = v1.56.1
FAKE_GCS = $(or $(BACKLOT_CACHE),$(HOME)/.cache/backlot)/tools/fake-gcs-server-$(FAKE_GCS_VERSION)/fake-gcs-server

AZURITE_VERSION = 3.35.0
AZURITE = $(or $(BACKLOT_CACHE),$(HOME)/.cache/backlot)/tools/azurite-$(AZURITE_VERSION)/node_modules/.bin/azurite-blob

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: ## Watch one operator run three database types: create, use, change, break, verify
	cargo xtask demo

demo-fleet: ## Watch a hub over two clusters: one view, a page, a patch in waves, mirrors, a site cut off and back, switchovers
	cargo xtask demo-fleet

clean-fleet: ## Remove the clusters of demo-fleet
	for site in east west; do cargo xtask cluster down --name demo-$$site || exit 1; done

test: ## Everything that must be green: format, lints, unit tests, images, real engines on a real Kubernetes
	@times=; for part in lint unit conform-test image-test e2e; do \
		start=$$(date +%s); $(MAKE) --no-print-directory $$part || exit 1; \
		times="$$times $$part $$((($$(date +%s) - start + 30) / 60)) min;"; echo "passed:$$times"; \
	done

check: lint unit ## The fast loop: format, lints and every test that needs no cluster

lint: $(DENY) ## Format, lints (warnings are errors), and what dependencies may be
	cargo fmt --all --check
	cargo clippy --workspace --all-targets -- -D warnings
	cargo xtask image lint
	$(DENY) check bans licenses sources
	@if $(DENY) fetch db 2>/dev/null; then $(DENY) check advisories; \
	else echo "advisories not checked: their database cannot be fetched here"; fi

# No package has this program. Building it takes minutes, so it is kept in the cache, for every checkout.
$(DENY):
	cargo install --quiet --locked --debug --root $(DENY:/bin/cargo-deny=) cargo-deny@$(DENY_VERSION)

unit: ## Every test that needs neither a container engine nor a cluster
	cargo test --workspace --no-fail-fast

# Of the images that break a rule on purpose, some whose checks keep data and secrets; `make e2e-all` tries all.
CAUGHT = manifest-keeps-the-standard starts-fenced crash-loses-nothing lost-majority-is-said \
	wiped-volume-founds-nothing forgets-anybody no-secret-is-seen skips-a-record

conform-test: ## Test the conformance kit: a good image passes, and some that break a rule on purpose are caught
	cargo xtask image conform fake -- --level 2 --patience 120
	cargo xtask image conform-selftest $(CAUGHT)

e2e: ## Life and backups of the types whose tests are quick, on a local cluster of its own, with real engines; TYPE=name for one type
	cargo xtask e2e --promise life_of_every_type --promise backups_are_restored $(if $(TYPE),--type $(TYPE))

e2e-fleet: ## The hub over two local clusters, with a real engine and a browser; part of e2e-all, not of make test
	cargo xtask e2e --promise sites_are_one_fleet $(if $(TYPE),--type $(TYPE))

e2e-links: ## Links between two local clusters and a hub at a third, 30 ms apart, through cuts and switchovers; part of e2e-all, not of make test
	cargo xtask e2e --promise links_lose_no_write $(if $(TYPE),--type $(TYPE))

e2e-all: ## Every promise with every type on a local cluster of their own, and every broken image; longer, not part of make test
	$(if $(TYPE),,cargo xtask image conform-selftest)
	cargo xtask e2e $(if $(TYPE),--type $(TYPE),--all-types)

install: ## Build the images and install the operator and the classes whose tests are quick on the cluster for development
	cargo xtask install

generate: ## Write generated files: CRDs, JSON Schemas, tables
	UPDATE_GENERATED=1 cargo test --test generated

cluster: ## Build and start the cluster for development, or start what of it does not run
	cargo xtask cluster up

clean-cluster: ## Remove the cluster and all its data
	cargo xtask cluster down

cluster-test: ## Prove on clusters of its own that the local cluster keeps its promises (3 minutes)
	cargo xtask cluster selftest

csi-test: ## Test the local cluster's storage driver, with the CSI project's conformance suite
	cargo xtask cluster csi-sanity

store-test: $(VERSITYGW) $(FAKE_GCS) $(AZURITE) ## Test backups with restic, and with servers for S3, GCS and Azure; not part of make test
	command -v restic || apt-get install -y restic
	PATH=$(dir $(VERSITYGW)):$(dir $(FAKE_GCS)):$(dir $(AZURITE)):$$PATH cargo test --workspace --test mover -- --ignored

$(VERSITYGW):
	GOBIN=$(dir $@) go install github.com/versity/versitygw/cmd/versitygw@$(VERSITYGW_VERSION)

$(FAKE_GCS):
	GOBIN=$(dir $@) go install github.com/fsouza/fake-gcs-server@$(FAKE_GCS_VERSION)

$(AZURITE):
	npm install --silent --prefix $(AZURITE:/node_modules/.bin/azurite-blob=) azurite@$(AZURITE_VERSION)

dist: ## Make the `backlot` that people get: one static binary, with checksums and a bill of materials
	cargo xtask dist

images: ## Build every container image that changed
	cargo xtask image build --all

# Types whose own tests fit into the time of `make test` have a file `quick` beside them; the others take long to build or to run.
TESTED = $(patsubst images/%/test/quick,%,$(wildcard images/*/test/quick))
ALL_TESTED = $(patsubst images/%/test/e2e.json,%,$(wildcard images/*/test/e2e.json))

image-test: ## Test without Kubernetes the images whose tests fit the time
	@echo "not tested here, for their time: $(filter-out $(TESTED),$(ALL_TESTED)); make image-test-all does"
	cargo xtask image test $(TESTED)

image-test-all: ## Test every database image without Kubernetes; longer, not part of make test
	cargo xtask image test $(ALL_TESTED)
