package kafkaimport

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// laggingKafka leads the partition t/0, and has stored messages that its followers lack. As Apache Kafka does, it shows
// consumers only the replicated ones.
type laggingKafka struct {
	stored     int64
	replicated atomic.Int64
	// lag is how many more times it is asked for the end of its log before the followers catch up.
	lag atomic.Int64
}

func (k *laggingKafka) connect(t *testing.T) *cluster {
	client, err := kgo.NewClient(kgo.Dialer(func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go k.serve(far)
		return near, nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return &cluster{name: "Kafka", client: client}
}

func (k *laggingKafka) serve(conn net.Conn) {
	defer conn.Close()
	for size := make([]byte, 4); ; {
		if _, err := io.ReadFull(conn, size); err != nil {
			return
		}
		frame := make([]byte, be.Uint32(size))
		if _, err := io.ReadFull(conn, frame); err != nil {
			return
		}
		req, correlationID := kmsg.RequestForKey(int16(be.Uint16(frame))), frame[4:8]
		req.SetVersion(int16(be.Uint16(frame[2:])))
		resp := req.ResponseKind()
		resp.SetVersion(req.GetVersion())
		k.respond(req, frame[10+be.Uint16(frame[8:]):], resp)
		body := resp.AppendTo(correlationID[:4:4])
		if _, err := conn.Write(append(be.AppendUint32(nil, uint32(len(body))), body...)); err != nil {
			return
		}
	}
}

// respond offers only versions without tagged fields in their headers. The list of groups is empty.
func (k *laggingKafka) respond(req kmsg.Request, body []byte, resp kmsg.Response) {
	switch resp := resp.(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range map[kmsg.Key]int16{kmsg.Metadata: 8, kmsg.ListOffsets: 5, kmsg.ListGroups: 2} {
			offered := kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: version}
			resp.ApiKeys = append(resp.ApiKeys, offered)
		}
	case *kmsg.MetadataResponse:
		resp.Brokers = []kmsg.MetadataResponseBroker{{Host: "kafka.invalid", Port: 1}}
		resp.Topics = []kmsg.MetadataResponseTopic{
			{Topic: new("t"), Partitions: make([]kmsg.MetadataResponseTopicPartition, 1)},
		}
	case *kmsg.ListOffsetsResponse:
		if req.ReadFrom(body) == nil {
			found := kmsg.ListOffsetsResponseTopicPartition{Offset: k.offset(req.(*kmsg.ListOffsetsRequest))}
			resp.Topics = []kmsg.ListOffsetsResponseTopic{
				{Topic: "t", Partitions: []kmsg.ListOffsetsResponseTopicPartition{found}},
			}
		}
	}
}

func (k *laggingKafka) offset(req *kmsg.ListOffsetsRequest) int64 {
	switch {
	case req.Topics[0].Partitions[0].Timestamp == earliestOffset:
		return 0
	case req.ReplicaID == -1:
		return k.replicated.Load()
	case k.lag.Add(-1) < 0:
		k.replicated.Store(k.stored)
	}
	return k.stored
}

// revert continues at the end that it finds, and finish copies up to it. The last batch of an interrupted revert, or of
// a producer with acks=1, may lie beyond the high watermark.
func TestStandstill_WaitsForMessagesThatAreNotReplicated(t *testing.T) {
	k, p := &laggingKafka{stored: 8}, partition{"t", 0}
	k.replicated.Store(5)
	k.lag.Store(2)
	still, err := awaitStandstill(t.Context(), k.connect(t), retrier{note: t.Logf}, []partition{p}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if end := still.extents[p].end; end != k.stored {
		t.Errorf("the partition is taken to end at %d, but Kafka has stored %d messages", end, k.stored)
	}
}
