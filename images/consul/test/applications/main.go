// An application with the official Go client and its default options. It uses keys, blocking
// queries, locks and service discovery.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/hashicorp/consul/api"
)

func main() {
	uri, err := os.ReadFile("/bindings/db/uri")
	if err != nil {
		log.Fatal(err)
	}
	config := api.DefaultConfig()
	config.Address = string(uri)
	config.TokenFile = "/bindings/db/token"
	if _, err := os.Stat("/bindings/db/ca.crt"); err == nil {
		config.TLSConfig.CAFile = "/bindings/db/ca.crt"
	}
	client, err := api.NewClient(config)
	if err != nil {
		log.Fatal(err)
	}
	for ; ; time.Sleep(time.Second) {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		err := errors.Join(watchKey(ctx, client), takeLock(ctx, client), findService(ctx, client),
			sendHeartbeats(client, config.Transport))
		cancel()
		if err != nil {
			log.Print(err)
		} else {
			fmt.Println("ok")
		}
	}
}

// watchKey writes a key, and reads the change with a blocking query.
func watchKey(ctx context.Context, client *api.Client) error {
	query := new(api.QueryOptions).WithContext(ctx)
	_, before, err := client.KV().Get("shop/time", query)
	if err != nil {
		return err
	}
	written := &api.KVPair{Key: "shop/time", Value: []byte(time.Now().String())}
	if _, err := client.KV().Put(written, new(api.WriteOptions).WithContext(ctx)); err != nil {
		return err
	}
	query.WaitIndex = before.LastIndex
	read, _, err := client.KV().Get(written.Key, query)
	if err == nil && (read == nil || string(read.Value) != string(written.Value)) {
		return errors.New("the blocking query did not return the written value")
	}
	return err
}

func takeLock(ctx context.Context, client *api.Client) error {
	lock, err := client.LockKey("shop/lock")
	if err != nil {
		return err
	}
	if _, err := lock.Lock(ctx.Done()); err != nil {
		return err
	}
	return lock.Unlock()
}

func findService(ctx context.Context, client *api.Client) error {
	instance := &api.CatalogRegistration{
		Node: "shop-1", Address: "192.0.2.1", Service: &api.AgentService{Service: "shop", Port: 80},
	}
	_, err := client.Catalog().Register(instance, new(api.WriteOptions).WithContext(ctx))
	if err != nil {
		return err
	}
	found, _, err := client.Health().Service("shop", "", true, new(api.QueryOptions).WithContext(ctx))
	if err == nil && len(found) != 1 {
		return fmt.Errorf("expected one instance of the service, found %d", len(found))
	}
	return err
}

// sendHeartbeats uses the agent API, as Spring Cloud Consul does. Only one member knows the check,
// so each new connection must reach that member.
func sendHeartbeats(client *api.Client, transport *http.Transport) error {
	agent := client.Agent()
	err := agent.ServiceRegister(&api.AgentServiceRegistration{
		Name: "cart", Check: &api.AgentServiceCheck{TTL: "30s"},
	})
	for beat := 0; err == nil && beat < 10; beat++ {
		transport.CloseIdleConnections()
		err = agent.UpdateTTL("service:cart", "", api.HealthPassing)
	}
	return errors.Join(err, agent.ServiceDeregister("cart"))
}
