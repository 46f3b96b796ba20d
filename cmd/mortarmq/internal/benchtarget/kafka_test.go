package benchtarget

import (
	"encoding/binary"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// mockBroker accepts any topic, and ignores the configs of the request. It has no idempotent producers.
type mockBroker struct {
	// created and described are the configs that it reports in those two responses.
	created, described configs
	addr               *net.TCPAddr
}

func (b *mockBroker) start(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	b.addr = l.Addr().(*net.TCPAddr)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go b.serve(conn)
		}
	}()
}

func (b *mockBroker) serve(conn net.Conn) {
	defer conn.Close()
	var size uint32
	for binary.Read(conn, binary.BigEndian, &size) == nil {
		frame := make([]byte, size)
		if _, err := io.ReadFull(conn, frame); err != nil {
			return
		}
		key := kmsg.Key(binary.BigEndian.Uint16(frame))
		resp := b.respond(key)
		resp.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
		out := append(make([]byte, 4), frame[4:8]...) // the size, and the correlation id
		if resp.IsFlexible() && key != kmsg.ApiVersions {
			out = append(out, 0)
		}
		out = resp.AppendTo(out)
		binary.BigEndian.PutUint32(out, uint32(len(out)-4))
		_, _ = conn.Write(out) // the next read fails too
	}
}

func (b *mockBroker) respond(key kmsg.Key) kmsg.Response {
	resp := key.Response()
	switch resp := resp.(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range map[kmsg.Key]int16{
			kmsg.ApiVersions: 3, kmsg.Metadata: 9, kmsg.CreateTopics: 5, kmsg.DescribeConfigs: 4,
		} {
			resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: int16(key), MaxVersion: version})
		}
	case *kmsg.MetadataResponse:
		resp.ControllerID = 0
		resp.Brokers = []kmsg.MetadataResponseBroker{{Host: b.addr.IP.String(), Port: int32(b.addr.Port)}}
	case *kmsg.CreateTopicsResponse:
		topic := kmsg.CreateTopicsResponseTopic{Topic: "bench", NumPartitions: -1, ReplicationFactor: -1}
		for name, value := range b.created {
			topic.Configs = append(topic.Configs, kmsg.CreateTopicsResponseTopicConfig{Name: name, Value: &value})
		}
		resp.Topics = append(resp.Topics, topic)
	case *kmsg.DescribeConfigsResponse:
		var topic kmsg.DescribeConfigsResponseResource
		for name, value := range b.described {
			topic.Configs = append(topic.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value})
		}
		resp.Resources = append(resp.Resources, topic)
	}
	return resp
}

func TestKafkaConditions_AreOnlyWhatTheBrokerConfirms(t *testing.T) {
	for name, c := range map[string]struct {
		broker mockBroker
		wants  []string
	}{
		"it caches writes": {mockBroker{created: configs{"write.caching": "true"}},
			[]string{"OK: no (write.caching=true)", "flush.messages unknown (requested 1)"}},
		"it also echoes the config": {mockBroker{created: configs{"write.caching": "true", "flush.messages": "1"}},
			[]string{"OK: no (write.caching=true)"}},
		"it does not cache": {mockBroker{created: configs{"write.caching": "false"}}, []string{"OK: yes"}},
		"it keeps its own value": {mockBroker{created: configs{"flush.messages": "1000"}},
			[]string{"OK: no", "flush.messages=1000 instead of the requested 1"}},
		"it only describes": {mockBroker{described: configs{"flush.messages": "1", "max.message.bytes": "262144"}},
			[]string{"OK: yes", "max.message.bytes=262144"}},
		"it says nothing": {mockBroker{}, []string{
			"OK: unknown", "partitions unknown (requested 4), replicas unknown (requested 3)", "not idempotent",
			"min.insync.replicas unknown",
		}},
	} {
		c.broker.start(t)
		admin, err := kgo.NewClient(kgo.SeedBrokers(c.broker.addr.String()))
		if err != nil {
			t.Fatal(err)
		}
		k := kafka{
			inv: &invocation.Invocation{}, admin: admin,
			topic: Topic{Name: "bench", Partitions: 4, Replicas: 3, Configs: configs{"flush.messages": "1"}},
		}
		k.inv.Timeout = time.Minute
		if created, err := k.CreateTopic(t.Context()); !created {
			t.Fatalf("%s: %v", name, err)
		}
		k.Close()
		got := strings.Join(k.Conditions(), "\n")
		for _, want := range c.wants {
			if !strings.Contains(got, want) {
				t.Errorf("%s: want %q in:\n%s", name, want, got)
			}
		}
	}
}
