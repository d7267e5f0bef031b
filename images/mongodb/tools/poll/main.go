// Command poll implements the verbs `role` and `health`. They run too often to load the Python
// driver. They send only `hello`, which needs no authentication.
package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"log"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

const (
	localhost = "127.0.0.1:27017"
	// notInSync makes `start` run `stop-if-stale`.
	notInSync = "/run/db/not-in-sync"
)

type object = map[string]any

type helloReply struct {
	IsWritablePrimary bool     `bson:"isWritablePrimary"`
	Secondary         bool     `bson:"secondary"`
	SetName           string   `bson:"setName"`
	Primary           string   `bson:"primary"`
	Me                string   `bson:"me"`
	Hosts             []string `bson:"hosts"`
	LastWrite         struct {
		OpTime *struct {
			Timestamp bson.Timestamp `bson:"ts"`
			Term      int64          `bson:"t"`
		} `bson:"opTime"`
	} `bson:"lastWrite"`
}

func (reply helloReply) isServing() bool { return reply.IsWritablePrimary || reply.Secondary }

// hello queries one member. It returns the first connection error instead of retrying.
func hello(host string, timeout time.Duration) (reply helloReply, err error) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) })
	monitor := &event.ServerMonitor{
		ServerHeartbeatFailed: func(it *event.ServerHeartbeatFailedEvent) { cancel(it.Failure) },
	}
	settings := options.Client().SetHosts([]string{host}).SetDirect(true).
		SetServerMonitoringMode(options.ServerMonitoringModePoll).SetServerMonitor(monitor)
	if stage := os.Getenv("DB_TLS"); stage == "Preferred" || stage == "Required" {
		// Nothing secret is sent, and an expired certificate must not cause a restart.
		settings.SetTLSConfig(&tls.Config{InsecureSkipVerify: true})
	}
	client, err := mongo.Connect(settings)
	if err == nil {
		err = client.Database("admin").RunCommand(ctx, bson.M{"hello": 1}).Decode(&reply)
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return reply, err
}

func role() object {
	reply, _ := hello(localhost, 3*time.Second)
	output := object{"role": "unknown", "writable": reply.IsWritablePrimary}
	if reply.IsWritablePrimary {
		output["role"] = "leader"
	} else if reply.Secondary {
		output["role"] = "follower"
	}
	if last := reply.LastWrite.OpTime; last != nil {
		output["term"] = max(last.Term, 0)
		offset := uint64(last.Timestamp.T)<<32 | uint64(last.Timestamp.I)
		output["position"] = object{"offset": offset}
	}
	return output
}

// unavailable returns the other members that are neither primary nor secondary.
func unavailable(primary helloReply) []string {
	others := slices.DeleteFunc(primary.Hosts, func(host string) bool { return host == primary.Me })
	results := make(chan string)
	for _, host := range others {
		go func() {
			if reply, _ := hello(host, 1500*time.Millisecond); reply.isServing() {
				host = ""
			}
			results <- host
		}()
	}
	var hosts []string
	for range others {
		if host := <-results; host != "" {
			hosts = append(hosts, host)
		}
	}
	slices.Sort(hosts)
	return hosts
}

func report(process, cluster, reason, message string) object {
	return object{
		"process": process, "ready": cluster == "ok" || cluster == "degraded", "cluster": cluster,
		"reasons": strings.Fields(reason), "message": message,
	}
}

func health() object {
	reply, err := hello(localhost, 3*time.Second)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return report("starting", "unknown", "Loading", "mongod is still loading its data")
	case err != nil && strings.Contains(err.Error(), "ShutdownInProgress"):
		return report("up", "unknown", "Stopping", "mongod is shutting down")
	case err != nil:
		return report("hung", "unknown", "NoAnswer", "mongod is not responding: "+err.Error())
	case reply.SetName == "":
		return report("up", "unknown", "NotAMember", "mongod is not a member of a replica set")
	case !reply.isServing():
		if err := os.WriteFile(notInSync, nil, 0o600); err != nil {
			log.Printf("cannot request a check of this member's oplog position: %v", err)
		}
		return report("up", "unknown", "NotInSync", "the member's replica set state is not "+
			"PRIMARY or SECONDARY. Check its state with rs.status()")
	case reply.Primary == "":
		return report("up", "noQuorum", "NoPrimary", "the replica set has no primary. A majority "+
			"of members must be able to reach each other")
	case reply.IsWritablePrimary:
		if hosts := unavailable(reply); hosts != nil {
			return report("up", "degraded", "MembersMissing", "these members are not available "+
				"as PRIMARY or SECONDARY: "+strings.Join(hosts, ", "))
		}
	}
	return report("up", "ok", "", "")
}

func main() {
	verb, path := health, os.Getenv("DB_RESULT")
	if os.Getenv("DB_VERB") == "role" {
		verb = role
	}
	result, err := json.Marshal(object{"output": verb()})
	if err == nil {
		err = errors.Join(os.WriteFile(path+".new", result, 0o600), os.Rename(path+".new", path))
	}
	if err != nil {
		log.Fatalf("cannot write the result to %s: %v", path, err)
	}
}
