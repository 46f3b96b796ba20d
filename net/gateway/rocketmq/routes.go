package rocketmq

import (
	"context"
	"errors"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/protobuf/proto"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/gateway"
)

// maxEndpointsBytes bounds what a route repeats of its request.
const maxEndpointsBytes = 16 << 10

// routes describes every topic as one queue, at the addresses that the client already uses. Partitions and leaders stay
// hidden. A route that listed each node would keep Java and Go clients from starting while one is down.
type routes struct{ lookups *gateway.Pool[struct{}] }

func (r *routes) queryRoute(ctx context.Context, c *call, in *pb.QueryRouteRequest) (*pb.QueryRouteResponse, error) {
	topic, err := topicName(in.Topic)
	if err != nil {
		return nil, err
	}
	if err := c.Check("RocketMQ QueryRoute", access.Need{Action: access.Describe, Topic: topic}); err != nil {
		return nil, err
	}
	queue, err := r.queue(ctx, c.caller, topic, in.Topic, in.Endpoints)
	return &pb.QueryRouteResponse{Status: statusOK, MessageQueues: []*pb.MessageQueue{queue}}, err
}

func (r *routes) queryAssignment(ctx context.Context, c *call,
	in *pb.QueryAssignmentRequest,
) (*pb.QueryAssignmentResponse, error) {
	sub, err := permitted(c.caller, "RocketMQ QueryAssignment", in.Topic, in.Group)
	if err != nil {
		return nil, err
	}
	queue, err := r.queue(ctx, c.caller, sub.topic, in.Topic, in.Endpoints)
	return &pb.QueryAssignmentResponse{Status: statusOK, Assignments: []*pb.Assignment{{MessageQueue: queue}}}, err
}

func (r *routes) queue(ctx context.Context, who *caller, topic string, asNamed *pb.Resource,
	endpoints *pb.Endpoints,
) (*pb.MessageQueue, error) {
	if err := checkEndpoints(who.language, endpoints); err != nil {
		return nil, err
	}
	if !isDeadLetters(topic) { // a consumer may start before the first dead letter creates that topic
		err := lookUp(ctx, r.lookups, who, func(c *client.Client) error {
			_, err := c.Lookup(ctx, topic)
			return err
		})
		if err != nil {
			return nil, explainTopic(topic, err)
		}
	}
	return &pb.MessageQueue{
		Topic: asNamed, Permission: pb.Permission_READ_WRITE,
		Broker: &pb.Broker{Name: "mortarmq", Endpoints: endpoints},
		AcceptMessageTypes: []pb.MessageType{
			pb.MessageType_NORMAL, pb.MessageType_FIFO, pb.MessageType_DELAY, pb.MessageType_TRANSACTION,
		},
	}, nil
}

// checkEndpoints refuses clients that would balance single calls over the nodes. A receipt is valid on only one.
func checkEndpoints(language string, e *pb.Endpoints) error {
	const reason = "would spread its acknowledgements over the nodes"
	switch n := len(e.GetAddresses()); {
	case n == 0:
		return refuse(pb.Code_ILLEGAL_ACCESS_POINT, "the request names no endpoint")
	case proto.Size(e) > maxEndpointsBytes:
		return refuse(pb.Code_ILLEGAL_ACCESS_POINT, "the endpoints have %d bytes: the limit is %d", proto.Size(e),
			maxEndpointsBytes)
	case n > 1 && language == "RUST":
		return refuse(pb.Code_ILLEGAL_ACCESS_POINT, "with several addresses the Rust client %s: give it one", reason)
	case n > 1 && language == "GO" && e.Scheme == pb.AddressScheme_DOMAIN_NAME:
		return refuse(pb.Code_ILLEGAL_ACCESS_POINT,
			"with several DNS names the Go client %s: give it one name, or IP addresses", reason)
	}
	return nil
}

// explainTopic says what to do if err is that the topic is missing.
func explainTopic(topic string, err error) error {
	if errors.Is(err, client.ErrUnknownTopic) {
		return refuse(pb.Code_TOPIC_NOT_FOUND, "topic %q does not exist: create it with 'mortarmq topics create'",
			topic)
	}
	return err
}
