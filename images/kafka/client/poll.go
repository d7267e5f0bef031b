package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const pollTimeout = 3 * time.Second

var peerPorts = map[string]string{"data": "9094", "controller": "9093"}

// A poll is a call of `role` or `health`. These verbs are not written in Python like the others,
// because starting the interpreter took most of their CPU time (ADR 75).
type poll struct {
	self      int32
	component string
	members   []member
	settings  map[string]string
	result    struct {
		Output   map[string]any      `json:"output,omitempty"`
		Warnings []string            `json:"warnings,omitempty"`
		Risks    []map[string]string `json:"risks,omitempty"`
		Error    map[string]string   `json:"error,omitempty"`
	}
}

type member struct {
	id                     int32
	name, component, state string
}

// A view is the cluster as one server sees it.
type view struct {
	leader, epoch int32
	// The nodes of this member's component that are available, and the voters that are not.
	serving, missingVoters []int32
}

func runPoll() error {
	debug.SetGCPercent(-1) // the memory limit still applies
	debug.SetMemoryLimit(12 << 20)
	p, err := readPoll()
	if err != nil {
		return err
	}
	if os.Getenv("DB_VERB") == "role" {
		p.result.Output = p.role()
	} else if p.result.Output, err = p.health(); err != nil {
		message := "the database engine is not responding: " + err.Error()
		p.result.Error = map[string]string{"code": "NotNow", "message": message}
	}
	content, _ := json.Marshal(p.result)
	if err := os.WriteFile(os.Getenv("DB_RESULT"), content, 0o600); err != nil {
		return err
	} else if p.result.Error != nil {
		os.Exit(11)
	}
	return nil
}

// readPoll reads the plain form of the request (SPEC.md §6.1).
func readPoll() (*poll, error) {
	self, invalid := strconv.Atoi(os.Getenv("DB_SELF_NUMERIC_ID"))
	members, noMembers := os.ReadFile(os.Getenv("DB_MEMBERS"))
	settings, noSettings := os.ReadFile(os.Getenv("DB_SETTINGS"))
	p := &poll{self: int32(self), component: os.Getenv("DB_SELF_COMPONENT")}
	for _, line := range strings.Split(string(members), "\n") {
		if it := strings.Split(line, "\t"); len(it) > 7 && it[7] != "left" && it[7] != "dead" {
			id, _ := strconv.Atoi(it[1])
			p.members = append(p.members, member{int32(id), it[2], it[4], it[7]})
		}
	}
	p.settings = map[string]string{}
	for _, line := range strings.Split(string(settings), "\n") {
		if fields := strings.Split(line, "\t"); len(fields) > 3 {
			p.settings[fields[0]] = fields[3]
		}
	}
	return p, errors.Join(invalid, noMembers, noSettings)
}

func (p *poll) membersOf(component string) []member {
	return slices.DeleteFunc(slices.Clone(p.members), func(it member) bool {
		return it.component != component
	})
}

// A server is the listener of one member for other members.
type server struct {
	broker  *kgo.Broker
	timeout time.Duration
}

// connect fails unless the server responds.
func (p *poll) connect(host string, timeout time.Duration) (server, error) {
	client, err := endpoint{Address: host + ":" + peerPorts[p.component]}.connect()
	if err != nil {
		return server{}, err
	}
	s, request := server{client.SeedBrokers()[0], timeout}, kmsg.NewPtrApiVersionsRequest()
	request.ClientSoftwareName, request.ClientSoftwareVersion = "backlot", "1"
	_, err = send(s, request.RequestWith)
	return s, err
}

func send[R any](s server, request func(context.Context, kmsg.Requestor) (R, error)) (R, error) {
	ctx, cancel := context.WithTimeout(background, s.timeout)
	defer cancel()
	return request(ctx, s.broker)
}

// quorum returns the active controller's state. Brokers forward the request, and standby
// controllers reject it.
func (s server) quorum() (result view, _ error) {
	request := kmsg.NewPtrDescribeQuorumRequest()
	request.Topics = []kmsg.DescribeQuorumRequestTopic{
		{Topic: "__cluster_metadata", Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}},
	}
	response, err := send(s, request.RequestWith)
	if err != nil {
		return result, err
	} else if len(response.Topics) == 0 || len(response.Topics[0].Partitions) == 0 {
		return result, kerr.NotController
	}
	state, now := response.Topics[0].Partitions[0], int64(0)
	for _, it := range slices.Concat(state.CurrentVoters, state.Observers) {
		now = max(now, it.LastCaughtUpTimestamp)
	}
	result.leader, result.epoch = state.LeaderID, state.LeaderEpoch
	for _, it := range state.CurrentVoters {
		if now-it.LastCaughtUpTimestamp < 5000 {
			result.serving = append(result.serving, it.ReplicaID)
		} else {
			result.missingVoters = append(result.missingVoters, it.ReplicaID)
		}
	}
	return result, errors.Join(kerr.ErrorForCode(response.ErrorCode),
		kerr.ErrorForCode(state.ErrorCode))
}

func (p *poll) observe(local server) (view, error) {
	if p.component == "controller" {
		return p.findActiveController(local)
	}
	result, err := local.quorum()
	if err != nil {
		return result, err
	}
	request := kmsg.NewPtrDescribeClusterRequest()
	request.EndpointType, result.serving = 1, nil
	cluster, err := send(local, request.RequestWith)
	if err != nil {
		return result, err
	}
	for _, broker := range cluster.Brokers {
		result.serving = append(result.serving, broker.NodeID)
	}
	return result, kerr.ErrorForCode(cluster.ErrorCode)
}

func (p *poll) findActiveController(local server) (view, error) {
	local.timeout = time.Second
	result, err := local.quorum()
	for _, it := range p.membersOf("controller") {
		if err != nil && it.id != p.self && (it.state == "joined" || it.state == "leaving") {
			var other server
			if other, err = p.connect(it.name, time.Second); err == nil {
				result, err = other.quorum()
			}
		}
	}
	return result, err
}

// isFenced reports whether a link's ACL denies all users write access to all topics.
func (s server) isFenced() (bool, error) {
	request := kmsg.NewPtrDescribeACLsRequest()
	request.ResourceType, request.ResourceName = kmsg.ACLResourceTypeTopic, new("*")
	request.ResourcePatternType = kmsg.ACLResourcePatternTypeLiteral
	request.Principal, request.Host = new("User:*"), new("*")
	request.Operation, request.PermissionType = kmsg.ACLOperationWrite, kmsg.ACLPermissionTypeDeny
	response, err := send(s, request.RequestWith)
	if err != nil {
		return false, fmt.Errorf("cannot read the ACLs: %w", err)
	}
	return len(response.Resources) > 0, kerr.ErrorForCode(response.ErrorCode)
}

func (p *poll) role() map[string]any {
	if p.component == "mirror" {
		return map[string]any{"role": "observer", "writable": false}
	}
	var cluster view
	local, err := p.connect("127.0.0.1", pollTimeout)
	if err == nil {
		cluster, err = p.observe(local)
	}
	isWritable, role := slices.Contains(cluster.serving, p.self), "follower"
	if err == nil && isWritable && os.Getenv("DB_LINK_ROLE") != "" {
		var isFenced bool
		isFenced, err = local.isFenced()
		isWritable = !isFenced
	}
	if err != nil {
		return map[string]any{"role": "unknown", "writable": false}
	} else if cluster.leader == p.self {
		role = "leader"
	}
	return map[string]any{"role": role, "writable": isWritable, "term": cluster.epoch}
}
