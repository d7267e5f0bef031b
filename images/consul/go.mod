// Consul 1.14 is licensed under MPL-2.0. Do not move to a later line: those require the modules
// envoyextensions and troubleshoot, which are not open source. See README.md.
module build

go 1.24

require (
	github.com/hashicorp/consul v1.14.11
	github.com/hashicorp/consul/api v1.18.1
	github.com/hashicorp/consul/proto-public v0.2.1
	github.com/hashicorp/consul/sdk v0.13.0
)
