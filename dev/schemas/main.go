// Command schemas reads its argument, JSON, with the types of those who are to use it: a PodMonitor or
// a PrometheusRule with the Prometheus operator's, anything else as a dashboard with Grafana's. It fails
// on a field that they do not know.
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
	// When all is well it answers with an empty list of errors, and has read only a part.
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
