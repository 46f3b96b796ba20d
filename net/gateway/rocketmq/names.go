package rocketmq

import (
	"strings"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// deadLetterPrefix is RocketMQ's counterpart of protocol.DLQPrefix.
const deadLetterPrefix = "%DLQ%"

// topicName returns the native name of a topic.
func topicName(r *pb.Resource) (string, error) {
	if r.GetResourceNamespace() != "" {
		return "", errNamespace
	}
	if group, ok := strings.CutPrefix(r.GetName(), deadLetterPrefix); ok {
		name := protocol.DLQPrefix + group
		return name, protocol.ValidateLookup([]byte(name))
	}
	return r.GetName(), protocol.ValidateTopic([]byte(r.GetName()))
}

// writableTopicName is topicName for a producer.
func writableTopicName(r *pb.Resource) (string, error) {
	topic, err := topicName(r)
	if err == nil && isDeadLetters(topic) {
		err = refuse(pb.Code_ILLEGAL_TOPIC, "only the broker writes to the dead-letter topic %s", r.GetName())
	}
	return topic, err
}

func isDeadLetters(topic string) bool { return strings.HasPrefix(topic, protocol.DLQPrefix) }

// subscription is a consumer group of a topic, by their native names.
type subscription struct{ topic, group string }

func subscriptionOf(topic, group *pb.Resource) (s subscription, err error) {
	s.topic, err = topicName(topic)
	if err != nil {
		return s, err
	}
	if group.GetResourceNamespace() != "" {
		return s, errNamespace
	}
	s.group = group.GetName()
	if err := protocol.ValidateGroup([]byte(s.group)); err != nil {
		return s, refuse(pb.Code_ILLEGAL_CONSUMER_GROUP, "%v", err)
	}
	return s, nil
}

func (s subscription) need() access.Need {
	return access.Need{Action: access.Join, Topic: s.topic, Group: s.group}
}

// permitted returns the subscription that the call op names, if the caller may consume in it.
func permitted(who *caller, op string, topic, group *pb.Resource) (subscription, error) {
	s, err := subscriptionOf(topic, group)
	if err != nil {
		return s, err
	}
	return s, who.Check(op, s.need())
}
