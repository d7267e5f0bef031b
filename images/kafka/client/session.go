package main

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// An endpoint is one server. Without a mechanism, the client uses the members' key.
type endpoint struct {
	Address, Mechanism, User, Password string
	TLS                                bool
}

// A call is one line of input. API is the name of a request in package kmsg, Read or Append.
type call struct {
	Connection int
	Endpoint   endpoint
	Seconds    int
	API        string
	Request    json.RawMessage
	// Connections that the caller no longer uses.
	Closed []int
}

type reply struct {
	Response any
	Error    string
	// Kafka's error code, or 0 if the server did not respond.
	Code              int16
	ConnectionRefused bool
}

// serveSession reads calls from standard input, and writes one line of JSON for each.
func serveSession() error {
	clients := map[int]*kgo.Client{}
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var next call
		if err := input.Decode(&next); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		for _, id := range next.Closed {
			if client := clients[id]; client != nil {
				go client.Close()
			}
			delete(clients, id)
		}
		var result reply
		var err error
		if clients[next.Connection] == nil {
			clients[next.Connection], err = next.Endpoint.connect()
		}
		if err == nil {
			result.Response, err = next.run(clients[next.Connection])
		}
		if err != nil {
			result = reply{Error: err.Error()}
			result.ConnectionRefused = errors.Is(err, syscall.ECONNREFUSED)
			if known, ok := errors.AsType[*kerr.Error](err); ok {
				result.Code = known.Code
			}
		}
		if err := output.Encode(result); err != nil {
			return err
		}
	}
}

func (e endpoint) connect() (*kgo.Client, error) {
	options := []kgo.Opt{
		// The mirror verifies its source after a lost connection, so the loss must be reported.
		kgo.ConnIdleTimeout(15 * time.Minute),
		kgo.DisableIdempotentWrite(),
		kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	}
	switch e.Mechanism {
	case "":
		config, err := memberTLS()
		if err != nil {
			return nil, err
		}
		options = append(options, kgo.DialTLSConfig(config))
	case "PLAIN":
		login := plain.Auth{User: e.User, Pass: e.Password}
		options = append(options, kgo.SASL(login.AsMechanism()))
	default:
		login := scram.Auth{User: e.User, Pass: e.Password}
		options = append(options, kgo.SASL(login.AsSha512Mechanism()))
	}
	if e.TLS { // a client listener on the loopback address, which no certificate covers
		options = append(options, kgo.DialTLSConfig(&tls.Config{InsecureSkipVerify: true}))
	}
	return newClient(e.Address, options...)
}

func (c call) run(client *kgo.Client) (any, error) {
	ctx, cancel := context.WithTimeout(background, time.Duration(c.Seconds)*time.Second)
	defer cancel()
	switch c.API {
	case "Read":
		return readRecords(ctx, client.SeedBrokers()[0], c.Request)
	case "Append":
		return nil, appendRecords(ctx, client, c.Request)
	}
	for key := range int16(kmsg.MaxKey + 1) {
		if kmsg.NameForKey(key) != c.API {
			continue
		}
		request := kmsg.RequestForKey(key)
		if err := json.Unmarshal(c.Request, request); err != nil {
			return nil, err
		}
		response, err := client.SeedBrokers()[0].Request(ctx, request)
		if err != nil {
			return nil, err
		}
		var failures []error
		converted := convert(reflect.ValueOf(response).Elem(), &failures)
		// Metadata reports an offline partition as an error.
		if len(failures) > 0 && c.API != "Metadata" {
			return nil, failures[0]
		}
		return converted, nil
	}
	return nil, fmt.Errorf("unknown Kafka request %s", c.API)
}

// convert prepares a response for JSON, with UUIDs in Kafka's notation and no null lists. It adds
// the response's error codes to failures.
func convert(value reflect.Value, failures *[]error) any {
	switch value.Kind() {
	case reflect.Array:
		id := value.Interface().([16]byte)
		return base64.RawURLEncoding.EncodeToString(id[:])
	case reflect.Slice:
		items := make([]any, value.Len())
		for i := range items {
			items[i] = convert(value.Index(i), failures)
		}
		return items
	case reflect.Struct:
		fields := map[string]any{}
		for i := range value.NumField() {
			if name := value.Type().Field(i).Name; name != "UnknownTags" {
				fields[name] = convert(value.Field(i), failures)
			}
		}
		if code, _ := fields["ErrorCode"].(int16); code != 0 {
			err := kerr.TypedErrorForCode(code)
			if message, _ := fields["ErrorMessage"].(*string); message != nil {
				err = &kerr.Error{Message: err.Message, Code: code, Description: *message}
			}
			*failures = append(*failures, err)
		}
		return fields
	}
	return value.Interface()
}

// A fetchRequest selects the records of one partition from Offset onward.
type fetchRequest struct {
	TopicID             [16]byte
	Partition, MaxBytes int32
	Offset              int64
	// Whether to include aborted and open transactions, and transaction markers.
	Uncommitted bool
}

var decompressor = kgo.DefaultDecompressor()

// send returns at least one batch of records, and the offset after them. It leaves no consumer
// group or fetch session on the broker.
func (f fetchRequest) send(ctx context.Context, leader *kgo.Broker) ([]*kgo.Record, int64, error) {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition, partition.FetchOffset = f.Partition, f.Offset
	partition.PartitionMaxBytes = f.MaxBytes
	request := kmsg.NewPtrFetchRequest()
	request.MaxWaitMillis, request.MinBytes, request.MaxBytes = 500, 1, f.MaxBytes
	request.Topics = []kmsg.FetchRequestTopic{
		{TopicID: f.TopicID, Partitions: []kmsg.FetchRequestTopicPartition{partition}},
	}
	options := kgo.ProcessFetchPartitionOpts{Offset: f.Offset, KeepControlRecords: f.Uncommitted}
	if !f.Uncommitted {
		request.IsolationLevel, options.IsolationLevel = 1, kgo.ReadCommitted()
	}
	response, err := request.RequestWith(ctx, leader)
	if err != nil {
		return nil, 0, err
	}
	for _, topic := range response.Topics {
		for _, data := range topic.Partitions {
			fetched, next := kgo.ProcessFetchPartition(options, &data, decompressor, nil)
			if fetched.Err != nil || next > f.Offset {
				return fetched.Records, next, fetched.Err
			}
		}
	}
	return nil, 0, kerr.OffsetNotAvailable
}

// readRecords returns text records, or with FirstOnly a digest of the first record.
func readRecords(ctx context.Context, leader *kgo.Broker, arguments []byte) (any, error) {
	var request struct {
		fetchRequest
		FirstOnly bool
	}
	if err := json.Unmarshal(arguments, &request); err != nil {
		return nil, err
	}
	records, next, err := request.send(ctx, leader)
	found := []map[string]any{}
	for _, record := range records {
		millis := record.Timestamp.UnixMilli()
		fields := map[string]any{"Offset": record.Offset, "Timestamp": millis}
		found = append(found, fields)
		if request.FirstOnly {
			identity := fmt.Appendf(appendRecord(nil, record), "%d", record.ProducerID)
			fields["Digest"] = fmt.Sprintf("%.16x", sha256.Sum256(identity))
			break
		}
		fields["Key"], fields["Value"] = string(record.Key), string(record.Value)
	}
	return map[string]any{"Records": found, "Next": next}, err
}

// appendRecords writes keys and values to partition 0 in order. An empty value is a tombstone.
func appendRecords(ctx context.Context, client *kgo.Client, arguments []byte) error {
	var request struct {
		Topic   string
		Records [][2]string
	}
	if err := json.Unmarshal(arguments, &request); err != nil {
		return err
	}
	var records []*kgo.Record
	for _, pair := range request.Records {
		record := &kgo.Record{Topic: request.Topic, Key: []byte(pair[0])}
		if pair[1] != "" {
			record.Value = []byte(pair[1])
		}
		records = append(records, record)
	}
	err := client.ProduceSync(ctx, records...).FirstErr()
	if err != nil { // the topic may have been recreated
		client.PurgeTopicsFromProducing(request.Topic)
	}
	return err
}
