//go:build interop

package differential

import (
	"crypto/tls"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The aliases of a broker's node id, as a number and as the name of a config resource, and of the present time.
const (
	thisNode     int32 = 1
	thisNodeName       = "this broker"
	presentTime  int64 = 9_999_999_999_999
)

// broker is a running Kafka or mortard.
type broker struct {
	addr    string
	isKafka bool
	node    int32
	// epoch is the leader epoch of a new partition. Its alias is 0.
	epoch    int32
	versions map[int16]kmsg.ApiVersionsResponseApiKey
	// For a cluster, addr is the leader's address and follower that of another node.
	follower string
	tls      *tls.Config
	// token is the password with which clients log in, if the broker has users.
	token string
}

// dial opens a connection for the named client. A failed login shows in the response to its first request.
func (b *broker) dial(client string) (*conn, error) {
	addr := b.addr
	if client == followerClient {
		addr = b.follower
	}
	c, err := dial(addr, client, b.tls)
	if err == nil && b.token != "" {
		c.send(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
		c.send(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00user\x00" + b.token)})
	}
	return c, err
}

// side is a broker as one seed sees it. It translates between the broker's own ids and their aliases.
type side struct {
	*broker
	prefix string
	conns  map[string]*conn
	// aliases and actual map member ids and topic ids in the two directions.
	aliases, actual map[string]string
	issued          map[string]int
	// producerIDs are those that the broker has issued, in order.
	producerIDs []int64
	// fetchSessions has the ids of its fetch sessions, whose aliases count from 1.
	fetchSessions []int32
}

func newSide(b *broker, prefix string) *side {
	return &side{b, prefix, map[string]*conn{}, map[string]string{}, map[string]string{}, map[string]int{}, nil, nil}
}

func (s *side) hangUp(client string) {
	if c := s.conns[client]; c != nil {
		c.Close()
		delete(s.conns, client)
	}
}

// send writes a request on the connection of the named client.
func (s *side) send(client string, req kmsg.Request) (*call, error) {
	if c := s.conns[client]; c == nil || c.broken() {
		s.hangUp(client)
		c, err := s.dial(client)
		if err != nil {
			return nil, err
		}
		s.conns[client] = c
	}
	req, err := clone(req)
	if err != nil {
		return nil, err
	}
	walk(reflect.ValueOf(req), s.resolve)
	return s.conns[client].send(req), nil
}

// receive waits for a response, and returns it with aliases.
func (s *side) receive(c *call) (kmsg.Response, error) {
	resp, err := c.wait()
	if err != nil {
		return nil, err
	}
	walk(reflect.ValueOf(resp), s.disguise)
	// Encoding it again restores the defaults of the fields that this version lacks.
	out := kmsg.ResponseForKey(resp.Key())
	out.SetVersion(resp.GetVersion())
	return out, out.ReadFrom(resp.AppendTo(nil))
}

// clone returns what a request's version carries of it.
func clone(req kmsg.Request) (kmsg.Request, error) {
	c := kmsg.RequestForKey(req.Key())
	c.SetVersion(req.GetVersion())
	return c, c.ReadFrom(req.AppendTo(nil))
}

// walk visits every field of a message, a list before its elements. An element has the name of its list.
func walk(v reflect.Value, visit func(name string, field, owner reflect.Value)) {
	var descend func(name string, v, owner reflect.Value)
	descend = func(name string, v, owner reflect.Value) {
		if v = reflect.Indirect(v); !v.IsValid() {
			return
		}
		visit(name, v, owner)
		switch {
		case v.Kind() == reflect.Struct:
			for i := range v.NumField() {
				if field := v.Type().Field(i); field.IsExported() {
					descend(field.Name, v.Field(i), v)
				}
			}
		case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
			for i := range v.Len() {
				descend(name, v.Index(i), owner)
			}
		}
	}
	descend("", v, v)
}

// stringField returns a struct's field of type string or *string, or "" if it has none.
func stringField(owner reflect.Value, name string) string {
	if v := reflect.Indirect(owner.FieldByName(name)); v.Kind() == reflect.String {
		return v.String()
	}
	return ""
}

func isEpoch(name string) bool {
	return strings.HasSuffix(name, "LeaderEpoch") || name == "LastFetchedEpoch" || name == "Epoch"
}

func isNode(name string) bool {
	return slices.Contains([]string{"NodeID", "Leader", "LeaderID", "ControllerID", "Replicas", "ISR"}, name)
}

// resolve replaces an alias in a request.
func (s *side) resolve(name string, v, _ reflect.Value) {
	switch value := v.Interface().(type) {
	case string:
		if id, ok := s.actual[value]; ok && name == "MemberID" {
			v.SetString(id)
		} else if value == thisNodeName {
			v.SetString(fmt.Sprint(s.node))
		}
	case [16]byte:
		if id, ok := s.actual[strings.TrimRight(string(value[:]), "\x00")]; ok {
			v.Set(reflect.ValueOf(topicID(id)))
		}
	case []byte:
		if name == "Records" {
			s.resolveBatch(value)
		}
	case int64:
		if strings.HasPrefix(name, "ProducerID") {
			v.SetInt(s.producerID(value))
		}
	case int32:
		if isEpoch(name) && value >= 0 {
			v.SetInt(int64(value + s.epoch))
		} else if isNode(name) && value == thisNode {
			v.SetInt(int64(s.node))
		} else if name == "SessionID" && value > 0 && int(value) <= len(s.fetchSessions) {
			v.SetInt(int64(s.fetchSessions[value-1]))
		}
	}
}

// disguise puts an alias in a response, and removes the topics and groups of other seeds.
func (s *side) disguise(name string, v, owner reflect.Value) {
	if _, isGroup := owner.Interface().(kmsg.ConsumerGroupDescribeResponseGroup); isGroup && name == "Epoch" {
		return // not a leader epoch
	}
	host, port, _ := net.SplitHostPort(s.addr)
	switch value := v.Interface().(type) {
	case string:
		// A member id begins with the client id or the instance id.
		stem, _, issued := strings.Cut(value, "-")
		switch {
		case issued && (name == "MemberID" || name == "LeaderID"):
			v.SetString(s.alias(value, stem))
		case name == "ClusterID" && value != "", name == "Host" && value == host, name == "Dir" && value != "":
			v.SetString("its own")
		case name == "ResourceName" && value == fmt.Sprint(s.node):
			v.SetString(thisNodeName)
		}
	case [16]byte:
		stem := strings.TrimPrefix(stringField(owner, "Topic"), s.prefix)
		if id := string(value[:]); value != [16]byte{} && (stem != "" || s.aliases[id] != "") {
			v.Set(reflect.ValueOf(topicID(s.alias(id, stem[:min(len(stem), 13)]))))
		}
	case int32:
		switch {
		case value < 0:
		case name == "SessionID" && value > 0:
			if !slices.Contains(s.fetchSessions, value) {
				s.fetchSessions = append(s.fetchSessions, value)
			}
			v.SetInt(int64(slices.Index(s.fetchSessions, value) + 1))
		case isEpoch(name) && value >= s.epoch:
			v.SetInt(int64(value - s.epoch))
		case isNode(name) && value == s.node:
			v.SetInt(int64(thisNode))
		case isEpoch(name), isNode(name):
			v.SetInt(int64(1000 + value)) // must not pass for an alias
		case name == "Port" && strconv.Itoa(int(value)) == port:
			v.SetInt(9092)
		}
	case int64:
		isTime := strings.HasSuffix(name, "Timestamp") || name == "LogAppendTime"
		if isTime && time.Since(time.UnixMilli(value)).Abs() < time.Hour {
			v.SetInt(presentTime)
		} else if name == "ProducerID" && value >= 0 {
			_, issued := owner.Interface().(kmsg.InitProducerIDResponse)
			if issued || slices.Contains(s.producerIDs, value) {
				v.SetInt(s.producerAlias(value))
			}
		}
	case []string:
		if name == "SubscribedTopics" {
			slices.Sort(value)
		}
	case []int32:
		if name == "Partitions" {
			slices.Sort(value)
		}
	default:
		if v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct {
			s.dropForeign(v)
		}
	}
}

func (s *side) dropForeign(list reflect.Value) {
	kept := list.Slice(0, 0)
	for i := range list.Len() {
		e := list.Index(i)
		name := stringField(e, "Topic") + stringField(e, "Group")
		if listed, ok := e.Interface().(kmsg.ListTransactionsResponseTransactionState); ok {
			name = listed.TransactionalID
		}
		if name == "" || strings.Contains(name, s.prefix) {
			kept = reflect.Append(kept, e)
		}
	}
	list.Set(kept)
}

// alias numbers the ids that share a stem, such as those of a topic that is created again.
func (s *side) alias(id, stem string) string {
	if s.aliases[id] == "" {
		s.issued[stem]++
		alias := fmt.Sprintf("%s#%d", stem, s.issued[stem])
		s.aliases[id], s.actual[alias] = alias, id
	}
	return s.aliases[id]
}

func topicID(text string) (id [16]byte) {
	copy(id[:], text)
	return id
}

// tree converts a message for comparing and printing.
func (s *side) tree(message any) *tree {
	b := treeBuilder{prefix: s.prefix, batches: func(data []byte) any {
		batches := decodeBatches(data)
		walk(reflect.ValueOf(&batches), s.disguise)
		return batches
	}}
	return b.build("", reflect.ValueOf(message))
}
