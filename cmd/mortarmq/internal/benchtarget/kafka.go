package benchtarget

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/kafkalogin"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

const (
	// kafkaPartitions replaces the broker's default, which differs between brokers.
	kafkaPartitions = 4
	// kafkaStallLimit bounds each wait of a producer or a consumer. It outlasts a change of leader, and the time in
	// which a new cluster creates its topic for offsets.
	kafkaStallLimit = time.Minute
	// kafkaBackoff replaces the client's waits of up to 5 s between retries, which would count as latency.
	kafkaBackoff = 100 * time.Millisecond
)

// kafka is the Target that uses Kafka's protocol.
type kafka struct {
	inv   *invocation.Invocation
	addrs string
	admin *kgo.Client
	topic Topic
	// group is set from Consume until DeleteTopic.
	group string
	// confirmed is set by CreateTopic.
	confirmed confirmed
}

// DialKafka connects to any broker with Kafka's protocol. It never sends the token that other commands share.
func DialKafka(ctx context.Context, inv *invocation.Invocation, flags *kafkalogin.Flags, topic Topic) (Target, error) {
	login, err := flags.Login("the broker", inv.Logger())
	if err != nil {
		return nil, err
	}
	topic.Partitions = cmp.Or(topic.Partitions, kafkaPartitions)
	k := &kafka{inv: inv, addrs: flags.Addrs(), topic: topic}
	k.admin, err = login.Connect(ctx, inv.Timeout, kgo.ClientID("mortarmq-bench"))
	if err != nil {
		return nil, k.Explain(cmp.Or(ctx.Err(), err))
	}
	return k, nil
}

// newClient returns another client with the same login.
func (k *kafka) newClient(opts ...kgo.Opt) (*kgo.Client, error) {
	backoff := kgo.RetryBackoffFn(func(int) time.Duration { return kafkaBackoff })
	return kgo.NewClient(slices.Concat(k.admin.Opts(), []kgo.Opt{backoff}, opts)...)
}

func (k *kafka) Name() string { return "Kafka protocol" }

func (k *kafka) Conditions() []string { return k.confirmed.describe(k.addrs, k.topic) }

func (k *kafka) CreateTopic(ctx context.Context) (bool, error) {
	const brokerDefault = -1
	topic := kmsg.CreateTopicsRequestTopic{Topic: k.topic.Name, NumPartitions: int32(k.topic.Partitions),
		ReplicationFactor: int16(cmp.Or(k.topic.Replicas, brokerDefault))}
	for name, value := range k.topic.Configs {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, topic)
	ctx, cancel := k.inv.RequestContext(ctx)
	defer cancel()
	resp, err := req.RequestWith(ctx, k.admin)
	if err == nil && len(resp.Topics) != 1 {
		err = errors.New("the response does not name the topic")
	}
	if err != nil {
		return false, fmt.Errorf("create topic %s, which may now exist: %w", k.topic.Name, err)
	}
	created := &resp.Topics[0]
	switch err := responseError(created.ErrorCode, created.ErrorMessage); {
	case errors.Is(err, kerr.TopicAlreadyExists):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("create topic %s: %w", k.topic.Name, err)
	}
	k.confirmed = confirm(ctx, k.admin, created)
	return true, nil
}

func (k *kafka) DeleteTopic(ctx context.Context) error {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TopicNames, req.Topics = []string{k.topic.Name}, []kmsg.DeleteTopicsRequestTopic{{Topic: &k.topic.Name}}
	resp, err := req.RequestWith(ctx, k.admin)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		// The topic is unknown if the client has repeated the request.
		if t.ErrorCode != 0 && t.ErrorCode != kerr.UnknownTopicOrPartition.Code {
			return responseError(t.ErrorCode, t.ErrorMessage)
		}
	}
	if k.group != "" {
		if err := k.deleteGroup(ctx); err != nil {
			k.inv.NoteOnce("bench group", "group %s stays until the broker expires it: %v", k.group, err)
		}
		k.group = ""
	}
	return k.awaitDeleted(ctx)
}

func (k *kafka) deleteGroup(ctx context.Context) error {
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Groups = []string{k.group}
	resp, err := req.RequestWith(ctx, k.admin)
	if err != nil {
		return err
	}
	for _, g := range resp.Groups {
		if g.ErrorCode != kerr.GroupIDNotFound.Code {
			err = cmp.Or(err, kerr.ErrorForCode(g.ErrorCode))
		}
	}
	return err
}

// awaitDeleted waits until the topic's name can be used again. Kafka's brokers learn of a deletion after its response.
func (k *kafka) awaitDeleted(ctx context.Context) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &k.topic.Name}}
	exists := func(t kmsg.MetadataResponseTopic) bool { return t.ErrorCode == 0 }
	for {
		resp, err := req.RequestWith(ctx, k.admin)
		if err != nil || !slices.ContainsFunc(resp.Topics, exists) {
			return err
		}
		if err := ctxtime.Sleep(ctx, kafkaBackoff); err != nil {
			return err
		}
	}
}

func responseError(code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err != nil && message != nil && *message != "" {
		return fmt.Errorf("%w (%s)", err, *message)
	}
	return err
}

func (k *kafka) Close() { k.admin.Close() }
