// Package api has the code that the handlers of Kafka requests share: routes, the caller's context and error codes.
package api

import (
	"context"
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
)

// Route serves a range of versions of one API key.
type Route struct {
	Key, MinVersion, MaxVersion int16
	// Serve runs on the connection's goroutine, one request at a time, and may block. If it returns nil, the listener
	// rejects the request as exceeding a limit, or closes the connection if Call.Context has ended.
	Serve func(*Call, kmsg.Request) kmsg.Response
}

// NewRoute returns the route that serves the given versions of the request type R.
func NewRoute[R kmsg.Request](minVersion, maxVersion int16, serve func(*Call, R) kmsg.Response) Route {
	var none R
	return Route{none.Key(), minVersion, maxVersion, func(c *Call, req kmsg.Request) kmsg.Response { return serve(c, req.(R)) }}
}

// Broker is an *engine.Engine or an *cluster.Node.
type Broker interface{ View() engine.View }

// ErrLoginLapsed is the cause with which Call.Context ends if the client could not renew its token. Share groups treat
// this differently from a lost connection, because a lost connection may mean that a record has crashed the client.
var ErrLoginLapsed = errors.New("the login was not renewed")

// Call is the context of one request. It is valid until the handler returns.
type Call struct {
	// Context ends when the listener stops or abandons the connection.
	Context context.Context
	APIKey  int16
	// ClientID is the client id from the request's header. Host is the client's IP address.
	ClientID, Host string
	Session        *access.Session
	Broker         Broker
	// TxnRequestQueues orders the requests for each transactional id. All connections of the listener share it.
	TxnRequestQueues *TxnRequestQueues
	// View is a snapshot of the broker's state, taken when the request arrives.
	View engine.View
	// ReleaseMemory returns the request's memory reservation to the listener's budget. A handler calls it before it
	// waits for other clients' requests, which may need that memory.
	ReleaseMemory func()
	// FromOperator is set if the request comes from the HTTP API and not from a Kafka client.
	FromOperator bool
	// ReadPartitionEnd returns the offset of the next message in a partition of this replica group.
	ReadPartitionEnd func(t *port.Topic, partition int32) (end int64, ok bool)
}

// RefreshView replaces View with the broker's current one.
func (c *Call) RefreshView() { c.View = c.Broker.View() }

// MaxTopicLen is the longest topic name that Kafka allows.
const MaxTopicLen = 249

// ValidTopic reports whether both Kafka and MortarMQ allow a topic name. Topics with other names are hidden from Kafka
// clients.
func ValidTopic(name string) bool {
	for _, c := range []byte(name) {
		if letter := c | 0x20; (letter < 'a' || letter > 'z') && (c < '0' || c > '9') && c != '.' && c != '_' && c != '-' {
			return false
		}
	}
	return name != "" && len(name) <= MaxTopicLen && name[0] != '.' && name[len(name)-1] != '.' && !strings.Contains(name, "..")
}

// Topic finds a topic, or returns the error code. It does not check authorization. Only a leader that holds its lease
// reports a topic as unknown, because that error makes consumers give up their position.
func (c *Call) Topic(name string) (*port.Topic, int16) {
	r := c.View.Registry
	switch {
	case !ValidTopic(name):
		return nil, ErrUnknownTopicOrPartition
	case r == nil:
		return nil, ErrLeaderNotAvailable
	case r.Quarantined():
		return nil, ErrKafkaStorageError
	case r.Spread(name), r.KafkaHome().IsSecondary():
		return c.findSpreadTopic(name)
	}
	if t, ok := r.ByName(name); ok {
		return t, 0
	}
	if !c.View.Writable {
		return nil, ErrLeaderNotAvailable
	}
	return nil, ErrUnknownTopicOrPartition
}

// CheckIsCoordinator returns 0 if this node can serve a request as the group coordinator, and otherwise the error code.
func (c *Call) CheckIsCoordinator() int16 {
	if !c.View.Writable || IsSecondary(&c.View) {
		return ErrNotCoordinator
	}
	return 0
}

// May reports whether the caller has the permission that need describes. It records a refusal in the audit log.
func (c *Call) May(need access.Need) bool {
	return c.Session.Allowed(need) || c.Session.Check(kmsg.NameForKey(c.APIKey), need) == nil
}

// MayDescribe reports whether the caller has any right on a topic.
func (c *Call) MayDescribe(topic string) bool {
	return c.May(access.Need{Action: access.Describe, Topic: topic})
}

// SeesTopic is MayDescribe without the audit record, for filtering lists.
func (c *Call) SeesTopic(topic string) bool {
	return c.Session.Allowed(access.Need{Action: access.Describe, Topic: topic})
}
