// Uses the official Go client with default options. Each round trip takes a lock that is tied to a
// lease, writes a key, and receives the change through a watch.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const key = "/shop/orders"

// Applications use revisions as fencing tokens, so not even a restore may lower them.
var lastRevision int64

func binding(name string) string {
	content, _ := os.ReadFile("/bindings/db/" + name)
	return string(content)
}

func roundTrip(client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	session, err := concurrency.NewSession(client,
		concurrency.WithContext(ctx), concurrency.WithTTL(5))
	if err != nil {
		return err
	}
	defer session.Close()
	if err := concurrency.NewMutex(session, "/shop/lock").Lock(ctx); err != nil {
		return err
	}
	value := time.Now().String()
	written, err := client.Put(ctx, key, value)
	if err != nil {
		return err
	}
	if written.Header.Revision <= lastRevision {
		log.Fatalf("the revision fell from %d to %d", lastRevision, written.Header.Revision)
	}
	lastRevision = written.Header.Revision
	change := <-client.Watch(ctx, key, clientv3.WithRev(written.Header.Revision))
	if len(change.Events) == 0 || string(change.Events[0].Kv.Value) != value {
		return errors.Join(errors.New("the watch did not deliver the write"), change.Err())
	}
	return nil
}

func main() {
	config := clientv3.Config{
		Endpoints: []string{binding("uri")},
		Username:  binding("username"),
		Password:  binding("password"),
	}
	if ca := binding("ca.crt"); ca != "" {
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM([]byte(ca))
	}
	client, err := clientv3.New(config)
	if err != nil {
		log.Fatal(err)
	}
	for ; ; time.Sleep(time.Second) {
		if err := roundTrip(client); err != nil {
			fmt.Println("failed:", err)
		} else {
			fmt.Println("ok")
		}
	}
}
