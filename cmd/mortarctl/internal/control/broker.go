package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// Broker is a connection to one replica group.
type Broker interface {
	// Ping succeeds if the group has a leader.
	Ping(ctx context.Context) error
	Routes(ctx context.Context) ([]protocol.TopicRoute, error)
	SetRoute(ctx context.Context, r protocol.TopicRoute, settings []byte) error
	// CopyGroups creates the consumer groups that the topic has in other shares in this group's share.
	CopyGroups(ctx context.Context, topic string, from []protocol.Share) error
	KafkaStatus(ctx context.Context, q kafkahome.StatusRequest) (kafkahome.Status, error)
	ConfigureKafka(ctx context.Context, c kafkahome.Cluster) error
	// ExtendKafkaGroups has the home start a topic's Kafka groups at offset 0 in the partitions that it is about to get.
	ExtendKafkaGroups(ctx context.Context, e kafkahome.Extension) error
	Close() error
}

// Conn is a Broker on a real connection.
type Conn struct{ *client.Client }

// Dial connects to a group and checks its cluster id, unless that is zero.
func Dial(ctx context.Context, g Group, opts ...client.Option) (Conn, error) {
	c, err := client.Dial(ctx, strings.Join(g.Addrs, ","), slices.Concat(opts, []client.Option{client.WithLocalShares(g.ClusterID)})...)
	return Conn{c}, err
}

// probeTopic cannot exist.
const probeTopic = "$none"

// Ping implements Broker. Only a leader serves a lookup.
func (c Conn) Ping(ctx context.Context) error {
	_, err := c.Lookup(ctx, probeTopic)
	if err == nil || errors.Is(err, client.ErrUnknownTopic) {
		return nil
	}
	return pingError{err}
}

// pingError is a failed lookup of probeTopic. Its text leaves out the lookup, which means nothing to an operator.
type pingError struct{ error }

func (e pingError) Unwrap() error { return e.error }

func (e pingError) Error() string {
	text := strings.TrimPrefix(e.error.Error(), fmt.Sprintf("look up %q: ", probeTopic))
	if cause, timedOut := strings.CutPrefix(text, context.DeadlineExceeded.Error()); timedOut {
		return "no leader responded in time" + cause
	}
	return text
}

// ShareDefinition implements definition.Share.
func (c Conn) ShareDefinition(ctx context.Context, m protocol.Definition) ([]byte, error) {
	result, err := c.Client.ShareDefinition(ctx, m)
	if errors.Is(err, protocol.CodeFeatureNotEnabled) { // nothing may have been sent, so an upgrade would go unnoticed
		err = cmp.Or(c.Ping(ctx), err)
	}
	return result, err
}

// Refused reports whether err is a broker's final response, as opposed to a failure that leaves the outcome unknown or
// may pass.
func Refused(err error) bool {
	code, ok := protocol.CodeOf(err)
	return ok && !code.Retriable() && code < protocol.CodeQuorumLost && // the codes from there on are about leadership and load
		!errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled)
}

// nameTaken reports whether a group refused a route because it has another topic of that name.
func nameTaken(err error) bool {
	return errors.Is(err, protocol.CodeRouteConflict) || errors.Is(err, protocol.CodeStaleRoute)
}
