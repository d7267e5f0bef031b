package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const jmxExporter = "http://127.0.0.1:9405/metrics"

var escapeLabel = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`).Replace

// serveMetrics serves the JMX exporter's metrics, and consumer lag, which brokers do not report.
func serveMetrics() error {
	client, err := newLocalClient()
	if err != nil {
		return err
	}
	var oneScrape sync.Mutex
	jmx := http.Client{Timeout: time.Minute}
	handler := func(output http.ResponseWriter, request *http.Request) {
		oneScrape.Lock()
		defer oneScrape.Unlock()
		response, err := jmx.Get(jmxExporter)
		if err != nil {
			http.Error(output, err.Error(), http.StatusServiceUnavailable)
			return
		}
		defer response.Body.Close()
		output.Header().Set("Content-Type", "text/plain; version=0.0.4")
		output.WriteHeader(response.StatusCode)
		io.Copy(output, response.Body)

		ctx, cancel := context.WithTimeout(request.Context(), 3*time.Second)
		defer cancel()
		isComplete := 1
		if err := writeLag(ctx, client, output); err != nil {
			log.Printf("cannot read the lag of all consumer groups: %v", err)
			isComplete = 0
		}
		fmt.Fprintln(output, "# TYPE kafka_consumergroup_scrape_complete gauge")
		fmt.Fprintln(output, "kafka_consumergroup_scrape_complete", isComplete)
	}
	server := http.Server{
		Addr: ":9404", Handler: http.HandlerFunc(handler),
		ReadTimeout: time.Minute, WriteTimeout: time.Minute, MaxHeaderBytes: 8 << 10,
	}
	return server.ListenAndServe()
}

// writeLag reports the groups that this broker coordinates, so that each group is reported once.
func writeLag(ctx context.Context, client *kgo.Client, output io.Writer) error {
	listed, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, client.SeedBrokers()[0])
	if err != nil || len(listed.Groups) == 0 {
		return err
	}
	var groups []string
	for _, group := range listed.Groups {
		if group.GroupType != "share" { // share groups have no committed offsets
			groups = append(groups, group.Group)
		}
	}
	admin := kadm.NewClient(client)
	committed := admin.FetchManyOffsets(ctx, groups...)
	ends, err := admin.ListEndOffsets(ctx, committed.CommittedPartitions().Topics()...)
	fmt.Fprintln(output, "# TYPE kafka_consumergroup_lag gauge")
	for group, offsets := range committed {
		err = cmp.Or(err, offsets.Err)
		offsets.Fetched.Each(func(it kadm.OffsetResponse) {
			end, ok := ends.Lookup(it.Topic, it.Partition)
			if err = cmp.Or(err, it.Err, end.Err); ok && end.Err == nil && it.Err == nil && it.At >= 0 {
				fmt.Fprintf(output,
					"kafka_consumergroup_lag{consumergroup=\"%s\",topic=\"%s\",partition=\"%d\"} %d\n",
					escapeLabel(group), it.Topic, it.Partition, max(0, end.Offset-it.At))
			}
		})
	}
	return err
}
