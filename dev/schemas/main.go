// Command schemas parses its JSON argument with the upstream types: the Prometheus operator's for a
// PodMonitor or PrometheusRule, and otherwise Grafana's for a dashboard. Unknown fields are errors.
package main

import (
	"encoding/json"
	"log"
	"os"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/cog/plugins"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
)

func check(text string) error {
	var head struct{ Kind string }
	if err := json.Unmarshal([]byte(text), &head); err != nil {
		return err
	}
	strict := json.NewDecoder(strings.NewReader(text))
	strict.DisallowUnknownFields()
	switch head.Kind {
	case "PodMonitor":
		return strict.Decode(&monitoring.PodMonitor{})
	case "PrometheusRule":
		return strict.Decode(&monitoring.PrometheusRule{})
	}
	plugins.RegisterDefaultPlugins()
	var board dashboard.Dashboard
	// On success it returns an empty error list, and has decoded only part of the input.
	if err := board.UnmarshalJSONStrict([]byte(text)); err != nil && err.Error() != "" {
		return err
	}
	if err := json.Unmarshal([]byte(text), &board); err != nil {
		return err
	}
	return board.Validate()
}

func main() {
	if err := check(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}
