package kafkaimport

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	earliestOffset = -2
	latestOffset   = -1

	readUncommitted = 0
	readCommitted   = 1
	// readUnreplicated is not one of Kafka's isolation levels. ListOffsets is sent as debuggingReplica instead, which
	// gets the end of the leader's log and not the high watermark.
	readUnreplicated = -1
	debuggingReplica = -2

	// writeTimeoutMs is how long a broker may work on a request that changes something.
	writeTimeoutMs = 30_000
	// maxResources is the most topics or groups in one administrative request.
	maxResources = 500
)

// cluster is one side of the move. It is safe for concurrent use.
type cluster struct {
	name   string
	client *kgo.Client
	// isSource is set for Kafka.
	isSource bool
	// ignored has the groups that the cluster is taken not to have.
	ignored groupFilter
}

type partition struct {
	topic string
	index int32
}

func (p partition) String() string { return fmt.Sprintf("%s/%d", p.topic, p.index) }

func (p partition) compare(q partition) int {
	return cmp.Or(cmp.Compare(p.topic, q.topic), cmp.Compare(p.index, q.index))
}

// layout is a cluster's metadata.
type layout struct {
	clusterID  string
	controller int32
	topics     map[string]*topic
}

type topic struct {
	name     string
	id       [16]byte
	internal bool
	leaders  []leader // by partition
	// err is set if the broker listed the topic but could not describe it.
	err error
}

// checkAvailable fails if some partition cannot be read at present.
func (t *topic) checkAvailable() error {
	for i, l := range t.leaders {
		if l.node < 0 {
			return fmt.Errorf("%v has no leader", partition{t.name, int32(i)})
		}
	}
	return t.err
}

type leader struct{ node, epoch int32 }

func (l *layout) leaderOf(p partition) leader { return l.topics[p.topic].leaders[p.index] }

func (l *layout) has(p partition) bool {
	t := l.topics[p.topic]
	return t != nil && int(p.index) < len(t.leaders)
}

func (l *layout) names() []string { return slices.Sorted(maps.Keys(l.topics)) }

// existing returns those of parts that the cluster has.
func (l *layout) existing(parts []partition) []partition {
	return slices.DeleteFunc(slices.Clone(parts), func(p partition) bool { return !l.has(p) })
}

func partitionsOf(topics ...*topic) (list []partition) {
	for _, t := range topics {
		for i := range t.leaders {
			list = append(list, partition{t.name, int32(i)})
		}
	}
	return list
}

// failed adds the side and the action to the error of a request.
func (c *cluster) failed(action string, err error) error {
	return fmt.Errorf("%s: %s: %w", c.name, action, err)
}

// check returns the error for a code in a response, or nil.
func (c *cluster) check(code int16, message *string, format string, args ...any) error {
	if code == 0 {
		return nil
	}
	err := c.failed(fmt.Sprintf(format, args...), kerr.ErrorForCode(code))
	if message != nil && *message != "" {
		return fmt.Errorf("%w (%s)", err, *message)
	}
	return err
}

// layout describes the named topics, or all if there are none. It never creates a topic.
func (c *cluster) layout(ctx context.Context, names ...string) (*layout, error) {
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return nil, c.failed("list topics", err)
	}
	l := &layout{controller: resp.ControllerID, topics: map[string]*topic{}}
	if resp.ClusterID != nil {
		l.clusterID = *resp.ClusterID
	}
	for _, got := range resp.Topics {
		if got.Topic == nil {
			continue
		}
		t := &topic{name: *got.Topic, id: got.TopicID, internal: got.IsInternal}
		t.err = c.check(got.ErrorCode, nil, "describe topic %s", t.name)
		slices.SortFunc(got.Partitions, func(a, b kmsg.MetadataResponseTopicPartition) int {
			return cmp.Compare(a.Partition, b.Partition)
		})
		for _, p := range got.Partitions {
			t.leaders = append(t.leaders, leader{p.Leader, p.LeaderEpoch})
		}
		l.topics[t.name] = t
	}
	return l, nil
}

// locate returns the current leader of a partition.
func (c *cluster) locate(ctx context.Context, p partition) (node int32, err error) {
	l, err := c.layout(ctx, p.topic)
	if err != nil {
		return 0, err
	}
	if !l.has(p) || l.leaderOf(p).node < 0 {
		return 0, fmt.Errorf("%s: %v has no leader", c.name, p)
	}
	return l.leaderOf(p).node, nil
}

// offers reports whether the cluster knows a kind of request.
func (c *cluster) offers(ctx context.Context, key kmsg.Key) (bool, error) {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = clientID, "1"
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return false, c.failed("list request versions", err)
	}
	matches := func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == key.Int16() }
	return slices.ContainsFunc(resp.ApiKeys, matches), c.check(resp.ErrorCode, nil, "list request versions")
}

// send sends a request to one broker, without retries.
func send[R kmsg.Response](ctx context.Context, c *cluster, node int32, req kmsg.Request) (resp R, err error) {
	if node < 0 {
		return resp, kerr.LeaderNotAvailable
	}
	got, err := c.client.Broker(int(node)).Request(ctx, req)
	if err != nil {
		return resp, err
	}
	return got.(R), nil
}

// extent is the range of a partition's offsets. Those from stable on wait for an open transaction.
type extent struct{ start, stable, end int64 }

func (c *cluster) extents(ctx context.Context, parts []partition) (map[partition]extent, error) {
	// All three only rise. The stable offset is read last, so only a transaction can keep it below the end.
	starts, err := c.offsets(ctx, parts, earliestOffset, readUncommitted)
	if err != nil {
		return nil, err
	}
	ends, err := c.offsets(ctx, parts, latestOffset, readUncommitted)
	if err != nil {
		return nil, err
	}
	stable, err := c.offsets(ctx, parts, latestOffset, readCommitted)
	if err != nil {
		return nil, err
	}
	all := make(map[partition]extent, len(parts))
	for _, p := range parts {
		all[p] = extent{starts[p], max(starts[p], min(stable[p], ends[p])), ends[p]}
	}
	return all, nil
}

// offsets sends ListOffsets. A topic's partitions must be adjacent in parts. A search for a time gives -1 if all
// messages are older.
func (c *cluster) offsets(ctx context.Context, parts []partition, at int64, isolation int8) (
	map[partition]int64, error,
) {
	found := make(map[partition]int64, len(parts))
	if len(parts) == 0 {
		return found, nil
	}
	req := kmsg.NewPtrListOffsetsRequest()
	if isolation == readUnreplicated {
		req.ReplicaID = debuggingReplica
	} else {
		req.IsolationLevel = isolation
	}
	for i, p := range parts {
		if i == 0 || parts[i-1].topic != p.topic {
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: p.topic})
		}
		asked := kmsg.NewListOffsetsRequestTopicPartition()
		asked.Partition, asked.Timestamp = p.index, at
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, asked)
	}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return nil, c.failed("list offsets", err)
	}
	for _, t := range resp.Topics {
		for _, got := range t.Partitions {
			p := partition{t.Topic, got.Partition}
			if err := c.check(got.ErrorCode, nil, "list the offsets of %v", p); err != nil {
				return nil, inTopic(p.topic, err)
			}
			found[p] = got.Offset
		}
	}
	for _, p := range parts {
		if offset, ok := found[p]; !ok || (offset < 0 && at < 0) {
			return nil, fmt.Errorf("%s: no offset was listed for %v", c.name, p)
		}
	}
	return found, nil
}
